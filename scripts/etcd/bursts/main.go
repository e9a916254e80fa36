// Sends one burst through etcd's Go client, while other calls share its connection. See tests/interop/test_bursts.py.
package main

import (
	"context"
	"crypto/tls"
	"errors"
	"flag"
	"fmt"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/transport"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"
)

const (
	callTimeout   = 10 * time.Second
	exitRetryable = 75
)

var (
	endpoint = flag.String("endpoint", "", "the member's client URL")
	ca       = flag.String("ca", "", "the CA certificate, for TLS")
	size     = flag.Int("size", 0, "the number of leases or watches, which scales the other loads")
	ttl      = flag.Int64("ttl", 0, "the TTL of the leases in seconds")
	ttls     = flag.Int64("ttls", 0, "the number of TTLs for which the leases are kept alive")

	tlsConfig  *tls.Config
	background = context.Background()
)

func main() {
	flag.Parse()
	if *ca != "" {
		tlsConfig = must(transport.TLSInfo{TrustedCAFile: *ca}.ClientConfig())
	}
	client, began := connect(), time.Now()
	var done atomic.Bool
	go func() {
		scenarios[flag.Arg(0)](client)
		done.Store(true)
	}()
	var slowest time.Duration
	for last := false; !last; time.Sleep(50 * time.Millisecond) {
		last = done.Load()
		slowest = max(slowest, otherCalls(client))
	}
	fmt.Printf("%s: passed in %.1f s; other calls took up to %.2f s\n", flag.Arg(0), time.Since(began).Seconds(), slowest.Seconds())
}

// Returns a client that fails the check if it has to connect again.
func connect() *clientv3.Client {
	var dials atomic.Int32
	dial := func(ctx context.Context, address string) (net.Conn, error) {
		require(dials.Add(1) == 1, "the connection was closed")
		return new(net.Dialer).DialContext(ctx, "tcp", address)
	}
	return must(clientv3.New(clientv3.Config{
		Endpoints:   []string{*endpoint},
		TLS:         tlsConfig,
		Logger:      zap.NewNop(),
		DialOptions: []grpc.DialOption{grpc.WithContextDialer(dial)},
	}))
}

func otherCalls(client *clientv3.Client) time.Duration {
	began := time.Now()
	ctx, cancel := context.WithTimeout(background, callTimeout)
	defer cancel()
	must(client.Put(ctx, "other", ""))
	must(client.Get(ctx, "other"))
	return time.Since(began)
}

// Calls work with each number below count, on this many goroutines.
func parallel(count, goroutines int, work func(int)) {
	var group sync.WaitGroup
	for first := range goroutines {
		group.Go(func() {
			for number := first; number < count; number += goroutines {
				work(number)
			}
		})
	}
	group.Wait()
}

func must[T any](value T, err error) T {
	if errors.Is(err, context.DeadlineExceeded) {
		fmt.Fprintf(os.Stderr, "%s: a call took more than %v\n", flag.Arg(0), callTimeout)
		os.Exit(exitRetryable)
	}
	require(err == nil, "%v", err)
	return value
}

func require(holds bool, format string, arguments ...any) {
	if !holds {
		fmt.Fprintf(os.Stderr, "%s: %s\n", flag.Arg(0), fmt.Sprintf(format, arguments...))
		os.Exit(1)
	}
}

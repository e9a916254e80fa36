// Sends one burst through etcd's Go client, while other calls share its connection. See tests/interop/test_bursts.py.
package main

import (
	"context"
	"crypto/tls"
	"flag"
	"fmt"
	"net"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/transport"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"

	. "almadia/etcd/internal/drive"
)

const callTimeout = 10 * time.Second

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
		tlsConfig = Must(transport.TLSInfo{TrustedCAFile: *ca}.ClientConfig())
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
		Require(dials.Add(1) == 1, "the connection was closed")
		return new(net.Dialer).DialContext(ctx, "tcp", address)
	}
	return Must(clientv3.New(clientv3.Config{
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
	Must(client.Put(ctx, "other", ""))
	Must(client.Get(ctx, "other"))
	return time.Since(began)
}

// Is the client of scripts/benchmarks/delays.py: runs the flows in its argument, and prints their latencies as JSON.
package main

import (
	"context"
	"encoding/json"
	"flag"
	"math/rand/v2"
	"os"
	"strings"
	"sync"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/transport"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	. "almadia/etcd/internal/drive"
)

// Operations that are still in flight this long after the measurement end the program with a timeout.
const drainTimeMax = time.Minute

var (
	endpoints = flag.String("endpoints", "", "the members' client URLs, which flows refer to by position")
	caFile    = flag.String("cacert", "", "the CA of the members' certificates")
	user      = flag.String("user", "", "a user whose password is its name")
	seed      = flag.Uint64("seed", 0, "selects the times of arrivals")
	warmUp    = flag.Duration("warm-up", 0, "operations that begin in this time are not reported")
	duration  = flag.Duration("duration", 0, "the time after the warm-up in which operations begin")

	ctx context.Context
)

// A flow is a stream of operations of one kind. It has either a rate or clients.
type flow struct {
	Operation string
	// Operations at a rate use these in turn, and each client keeps one.
	Members []int
	// Per second, at Poisson intervals.
	Rate float64
	// Each waits for its response, and then for a random time of up to PauseSeconds.
	Clients      int
	PauseSeconds float64 `json:"pause_seconds"`
	ValueBytes   int     `json:"value_bytes"`
	// The name under which the latencies are reported, if they are.
	Series string
}

type report struct {
	sync.Mutex
	// With those of the warm-up.
	Operations int                  `json:"operations"`
	Seconds    map[string][]float64 `json:"seconds"`
}

func main() {
	flag.Parse()
	var flows []flow
	Must(0, json.Unmarshal([]byte(flag.Arg(0)), &flows))
	var cancel context.CancelFunc
	ctx, cancel = context.WithTimeout(context.Background(), *warmUp+*duration+drainTimeMax)
	defer cancel()
	urls := strings.Split(*endpoints, ",")
	members = make([]*clientv3.Client, len(urls))
	Parallel(len(urls), len(urls), func(index int) { members[index] = connect(urls[index]) })
	prepared := make([]operation, len(flows))
	for index, flow := range flows {
		prepared[index] = operations[flow.Operation](flow)
	}
	results, from := report{Seconds: map[string][]float64{}}, time.Now().Add(*warmUp)
	Parallel(len(flows), len(flows), func(index int) {
		flows[index].run(uint64(index), from.Add(*duration), func(member int) {
			began := time.Now()
			took, isMeasured := prepared[index](members[member])
			results.add(flows[index].Series, took, isMeasured && !began.Before(from))
		})
	})
	Must(0, json.NewEncoder(os.Stdout).Encode(&results))
}

func connect(url string) *clientv3.Client {
	client := Must(clientv3.New(clientv3.Config{
		Endpoints: []string{url},
		TLS:       Must(transport.TLSInfo{TrustedCAFile: *caFile}.ClientConfig()),
		Username:  *user,
		Password:  *user,
		Logger:    zap.NewNop(),
	}))
	// The handshake must not be a part of the first latency.
	Must(client.Get(ctx, prefix, clientv3.WithSerializable()))
	return client
}

func (f flow) run(stream uint64, until time.Time, operate func(member int)) {
	Parallel(f.Clients, f.Clients, func(client int) {
		for time.Now().Before(until) {
			operate(f.Members[client%len(f.Members)])
			time.Sleep(seconds(rand.Float64() * f.PauseSeconds))
		}
	})
	var inFlight sync.WaitGroup
	arrivals := rand.New(rand.NewPCG(*seed, stream))
	for count, due := 0, time.Now(); f.Rate > 0 && due.Before(until); count++ {
		time.Sleep(time.Until(due))
		inFlight.Go(func() { operate(f.Members[count%len(f.Members)]) })
		due = due.Add(seconds(arrivals.ExpFloat64() / f.Rate))
	}
	inFlight.Wait()
}

func (r *report) add(series string, took time.Duration, isMeasured bool) {
	r.Lock()
	defer r.Unlock()
	r.Operations++
	if isMeasured && series != "" {
		r.Seconds[series] = append(r.Seconds[series], took.Seconds())
	}
}

func seconds(count float64) time.Duration { return time.Duration(count * float64(time.Second)) }

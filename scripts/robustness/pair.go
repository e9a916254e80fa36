package robustness

import (
	"bytes"
	"context"
	"errors"
	"math/rand/v2"
	"os"
	"regexp"
	"slices"
	"time"

	"go.etcd.io/etcd/tests/v3/framework/e2e"
	"go.etcd.io/etcd/tests/v3/robustness/traffic"
)

// Longer than a takeover. An outage lasts up to twice as long, which is more than the timeout of a witness request.
const outageMin = 2 * time.Second

// Few clients, because the search for a linearization doubles with each request that waits for the same takeover.
var pairRate = traffic.KeyValue{MaximalQPS: 60, BurstableQPS: 60, MemberClientCount: 2, ClusterClientCount: 1, MaxNonUniqueRequestConcurrency: 3}

var isProtected = regexp.MustCompile(`(?m)^almadia_witness_state\{state="protected"\} 1`)

// Each of these causes a takeover in a protected pair.
var pairFaults = []fault{
	onEither("KillOne", func(ctx context.Context, one, _ e2e.EtcdProcess) error { return killForOutage(ctx, one) }),
	onEither("PauseOne", func(_ context.Context, one, _ e2e.EtcdProcess) error {
		return errors.Join(one.Pause(), outage(), one.Resume())
	}),
	onEither("Partition", func(_ context.Context, one, other e2e.EtcdProcess) error {
		for _, member := range []e2e.EtcdProcess{one, other} {
			member.PeerProxy().BlackholeTx()
			member.PeerProxy().BlackholeRx()
			defer member.PeerProxy().UnblackholeTx()
			defer member.PeerProxy().UnblackholeRx()
		}
		return outage()
	}),
	onEither("StaleReturnsFirst", func(ctx context.Context, stale, survivor e2e.EtcdProcess) error {
		if err := errors.Join(kill(ctx, stale), outage(), kill(ctx, survivor)); err != nil {
			return err
		}
		started := make(chan error)
		go func() { started <- start(ctx, stale) }()
		return errors.Join(outage(), start(ctx, survivor), <-started)
	}),
}

// The second kill comes before, during or after the takeover.
var killBoth = onEither("KillBoth", func(ctx context.Context, one, other e2e.EtcdProcess) error {
	err := kill(ctx, one)
	time.Sleep(rand.N(outageMin))
	if err = errors.Join(err, kill(ctx, other)); err != nil {
		return err
	}
	return start(ctx, one, other)
})

// pairScenario has each of pairFaults alone, and each fault of the witness together with a fault of the members.
func pairScenario(rng *rand.Rand, witnessBinary string) scenario {
	var faults []fault
	for _, f := range pairFaults {
		faults = append(faults, whenProtected(f))
	}
	memberFaults := shuffled(rng, append(slices.Clone(pairFaults), killBoth))
	for i, f := range witnessFaults {
		faults = append(faults, together(memberFaults[i%len(memberFaults)], delayed(f)))
	}
	load := pick(rng, workloads)
	load.rate = pairRate
	// Without compaction, a watcher sees every revision, however long its member was down.
	return scenario{workload: load, faults: shuffled(rng, faults), members: 2, noCompaction: true, witnessBinary: witnessBinary}
}

func onEither(name string, inject func(ctx context.Context, one, other e2e.EtcdProcess) error) fault {
	return fault{name, func(ctx context.Context, c *cluster) error {
		i := rand.IntN(2)
		return inject(ctx, c.Procs[i], c.Procs[1-i])
	}}
}

func whenProtected(f fault) fault {
	return fault{f.name, func(ctx context.Context, c *cluster) error {
		for _, member := range c.Procs {
			if err := c.awaitMetric(ctx, "a protected pair", member, isProtected); err != nil {
				return err
			}
		}
		return f.inject(ctx, c)
	}}
}

// delayed begins a fault at any step of a takeover.
func delayed(f fault) fault {
	return fault{f.name, func(ctx context.Context, c *cluster) error {
		time.Sleep(rand.N(outageMin * 3 / 4))
		return f.inject(ctx, c)
	}}
}

// outage waits. Its result lets it stand between other steps in errors.Join.
func outage() error {
	time.Sleep(outageMin + rand.N(outageMin))
	return nil
}

func killForOutage(ctx context.Context, member e2e.EtcdProcess) error {
	if err := errors.Join(kill(ctx, member), outage()); err != nil {
		return err
	}
	return start(ctx, member)
}

// takeoverCount reads the logs, because a member's metrics end with its process.
func (c *cluster) takeoverCount() (count int) {
	for _, file := range c.logFiles {
		// A missing log has no takeovers, which fails the test.
		log, _ := os.ReadFile(file)
		count += bytes.Count(log, []byte("took over as the sole voter"))
	}
	return count
}

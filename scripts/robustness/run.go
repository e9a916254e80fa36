package robustness

import (
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	"go.etcd.io/etcd/tests/v3/robustness/client"
	"go.etcd.io/etcd/tests/v3/robustness/identity"
	"go.etcd.io/etcd/tests/v3/robustness/report"
	"go.etcd.io/etcd/tests/v3/robustness/traffic"
)

const (
	// Before and after each fault, traffic runs for at least this long and this many revisions.
	calmDuration = time.Second
	calmWrites   = 30

	runTimeout = 4 * time.Minute
)

// record runs a scenario. The history is worth checking even if there is an error.
func record(c *cluster, s scenario) (history, error) {
	ctx, cancel := context.WithTimeout(c.t.Context(), runTimeout)
	defer cancel()
	ids, baseTime := identity.NewIDProvider(), time.Now()
	trafficSet, watchSet, leaseSet := client.NewSet(ids, baseTime), client.NewSet(ids, baseTime), client.NewSet(ids, baseTime)

	watchers, err := startWatchers(ctx, c, watchSet)
	if err != nil {
		return history{}, err
	}

	faultsDone, trafficErr := make(chan report.FailpointInjection, 1), make(chan error, 1)
	go func() {
		// In a subtest, because the generator ends its test on any error.
		completed := c.t.Run("Traffic", func(t *testing.T) {
			traffic.SimulateTraffic(ctx, t, c.logger, c.EtcdProcessCluster, s.profile(), s.workload.traffic, faultsDone, trafficSet)
		})
		if completed {
			trafficErr <- nil
		} else {
			trafficErr <- errors.New("the traffic generator did not complete")
		}
	}()

	expiries, err := disturb(ctx, c, s, leaseSet)
	faultsDone <- report.FailpointInjection{Start: calmDuration, End: time.Since(baseTime)}
	if err != nil {
		// Some requests have no deadline and would wait for a member that is down.
		time.AfterFunc(pollTimeout, cancel)
	}
	err = errors.Join(err, <-trafficErr)

	reports := slices.Concat(trafficSet.Reports(), leaseSet.Reports())
	if err == nil {
		err = c.compareHashes(ctx)
	}
	if err == nil {
		err = awaitWatchers(ctx, c, watchers, currentRevision(reports))
	}
	cancel()
	return history{reports: append(reports, watchSet.Reports()...), expiries: expiries}, err
}

// currentRevision is that of the latest response. It is the highest one unless the cluster has lost writes.
func currentRevision(reports []report.ClientReport) (revision int64) {
	var latestCall int64
	for _, client := range reports {
		for _, op := range client.KeyValue {
			if returned := responseOf(op).Revision; returned > 0 && op.Call > latestCall {
				revision, latestCall = returned, op.Call
			}
		}
	}
	return revision
}

// disturb injects the faults while one client for each member lets leases expire.
func disturb(ctx context.Context, c *cluster, s scenario, leaseSet *client.ClientSet) (expiries []expiry, err error) {
	// The generator must find the store empty, so it writes first.
	if err := c.awaitWrites(ctx, 1); err != nil {
		return nil, err
	}
	var holders []*leaseHolder
	for i, endpoint := range c.EndpointsGRPC() {
		recorder, err := leaseSet.NewClient([]string{endpoint})
		if err != nil {
			return nil, err
		}
		holders = append(holders, &leaseHolder{set: leaseSet, recorder: recorder, renewer: c.clients[i]})
	}
	leaseCtx, cancel := context.WithCancel(ctx)
	defer cancel()
	stop, leaseErr := make(chan struct{}), make(chan error)
	go func() {
		leaseErr <- concurrently(holders, func(h *leaseHolder) error { return h.run(leaseCtx, stop) })
	}()

	if err = injectFaults(ctx, c, s); err != nil {
		cancel()
	}
	close(stop)
	err = errors.Join(err, <-leaseErr)
	for _, holder := range holders {
		expiries = append(expiries, holder.expiries...)
	}
	return expiries, err
}

func injectFaults(ctx context.Context, c *cluster, s scenario) error {
	calm := func() error {
		if s.isDistant {
			if err := c.delayUnevenly(ctx); err != nil {
				return err
			}
		}
		defer func(until time.Time) { time.Sleep(time.Until(until)) }(time.Now().Add(calmDuration))
		return c.awaitWrites(ctx, calmWrites)
	}
	for _, f := range s.faults {
		if err := calm(); err != nil {
			return err
		}
		if err := c.perform(ctx, f.name, f.inject); err != nil {
			return err
		}
	}
	if err := calm(); err != nil || !s.tinyMemory {
		return err
	}
	return c.awaitDiskReads(ctx)
}

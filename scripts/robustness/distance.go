package robustness

import (
	"context"
	"math/rand/v2"
	"regexp"
	"time"

	"go.etcd.io/etcd/tests/v3/framework/e2e"
)

// Delays in milliseconds. Requests are quick and the responses to a leader are slow, so that a follower commits long
// before its leader does. Equal delays would hide a stale read.
const (
	requestDelayMin, requestDelayMax   = 2, 6
	responseDelayMin, responseDelayMax = 20, 60
)

var followerHasCommitted = regexp.MustCompile(`(?m)^almadia_follower_commits_total [1-9]`)

// delayUnevenly draws new delays for each direction of each member's proxy. A restart removes them. It returns when a
// follower has committed by itself.
func (c *cluster) delayUnevenly(ctx context.Context) error {
	leader, err := c.leader(ctx)
	if err != nil {
		return err
	}
	var follower e2e.EtcdProcess
	for _, member := range c.Procs {
		member.PeerProxy().DelayTx(millisecondsBetween(requestDelayMin, requestDelayMax), 0)
		if member == leader {
			member.PeerProxy().DelayRx(millisecondsBetween(requestDelayMin, requestDelayMax), 0)
		} else {
			member.PeerProxy().DelayRx(millisecondsBetween(responseDelayMin, responseDelayMax), 0)
			follower = member
		}
	}
	return c.awaitMetric(ctx, "a commit on a follower", follower, followerHasCommitted)
}

func millisecondsBetween(low, high int) time.Duration {
	return time.Duration(low+rand.IntN(high-low+1)) * time.Millisecond
}

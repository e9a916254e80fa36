package robustness

import (
	"context"
	"math/rand/v2"
	"regexp"
	"slices"
	"time"

	"go.etcd.io/etcd/tests/v3/framework/e2e"
)

var followerHasCommitted = regexp.MustCompile(`(?m)^almadia_follower_commits_total [1-9]`)

// delayUnevenly makes one follower commit long before the two other members do, which still reach each other quickly
// through the leader's proxy. Equal delays would hide a stale read. A restart removes a member's delays.
func (c *cluster) delayUnevenly(ctx context.Context) error {
	leader, err := c.leader(ctx)
	if err != nil {
		return err
	}
	followers := slices.DeleteFunc(slices.Clone(c.Procs), func(member e2e.EtcdProcess) bool { return member == leader })
	rand.Shuffle(len(followers), func(i, j int) { followers[i], followers[j] = followers[j], followers[i] })
	setDelays(leader, shortDelay(), shortDelay())
	setDelays(followers[0], shortDelay(), longDelay())
	setDelays(followers[1], longDelay(), shortDelay())
	return c.awaitMetric(ctx, "a commit on a follower", followers[0], followerHasCommitted)
}

// setDelays delays the requests to a member, and its responses.
func setDelays(member e2e.EtcdProcess, requests, responses time.Duration) {
	member.PeerProxy().DelayTx(requests, 0)
	member.PeerProxy().DelayRx(responses, 0)
}

func shortDelay() time.Duration { return time.Millisecond + rand.N(2*time.Millisecond) }

func longDelay() time.Duration { return 40*time.Millisecond + rand.N(40*time.Millisecond) }

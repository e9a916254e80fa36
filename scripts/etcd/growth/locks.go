// Queues calls for one lock, and requires that they get it in order.

package main

import (
	"context"
	"log"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3lock/v3lockpb"

	. "almadia/etcd/internal/drive"
)

const lockName = "/lock"

type lockResult struct {
	key string
	err error
}

type lockQueue struct {
	leases  []clientv3.LeaseID
	results chan lockResult
	// In the order of their creation. The first holds the lock.
	keys []string
}

func lockWaiters() {
	queue := newLockQueue()
	on("await", func() {
		queue.handOver()
		queue.add(1)
	})
	// The calls have ended with their connection. With the same lease, a new call would race with their clean-up.
	on("reconnect", func() {
		revokeLeases(queue.leases)
		queue = newLockQueue()
	})
	on("check", func() { requireCount(lockName, 1+*size) })
	on("change-users", awaitRecheck)
	on("tear-down", func() {
		for range *size {
			queue.handOver()
		}
		requireCount(lockName, 1)
	})
}

func newLockQueue() *lockQueue {
	queue := &lockQueue{results: make(chan lockResult, 1+*size)}
	queue.add(1 + *size)
	queue.awaitGrant()
	return queue
}

// Starts calls, and waits until their keys exist.
func (q *lockQueue) add(count int) {
	watchCtx, cancel := context.WithCancel(ctx)
	defer cancel()
	changes, before := root.Watch(watchCtx, lockName, clientv3.WithPrefix()), len(q.keys)
	awaitKeys := func(added int) {
		for len(q.keys) < before+added {
			for _, change := range (<-changes).Events {
				if change.IsCreate() {
					q.keys = append(q.keys, string(change.Kv.Key))
				}
			}
		}
	}
	for number, id := range grantLeases(count) {
		q.leases = append(q.leases, id)
		go func() {
			request := &v3lockpb.LockRequest{Name: []byte(lockName), Lease: int64(id)}
			response, err := v3lockpb.NewLockClient(root.ActiveConnection()).Lock(ctx, request)
			q.results <- lockResult{string(response.GetKey()), err}
		}()
		awaitKeys(number - concurrency)
	}
	awaitKeys(count)
}

func (q *lockQueue) handOver() {
	if len(q.results) > 0 {
		result := <-q.results
		log.Fatalf("%s got the lock while it was held", Must(result.key, result.err))
	}
	Must(v3lockpb.NewLockClient(root.ActiveConnection()).Unlock(ctx, &v3lockpb.UnlockRequest{Key: []byte(q.keys[0])}))
	q.keys = q.keys[1:]
	q.awaitGrant()
}

func (q *lockQueue) awaitGrant() {
	result := <-q.results
	Require(Must(result.key, result.err) == q.keys[0], "%s got the lock before %s", result.key, q.keys[0])
}

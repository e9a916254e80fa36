// Times single operations, and checks their results.

package main

import (
	cryptorand "crypto/rand"
	"fmt"
	"math/rand/v2"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/server/v3/etcdserver/api/v3lock/v3lockpb"

	. "almadia/etcd/internal/drive"
)

const (
	prefix   = "/delays/"
	keyCount = 1000
	leaseTTL = 600
	// Further renewals wait, and the wait counts as latency.
	leaseCount = 32
)

// An operation returns its latency, and whether that belongs to the flow's series.
type operation func(client *clientv3.Client) (time.Duration, bool)

type write struct {
	key      string
	revision int64
}

var (
	// The leader, and then the followers.
	members []*clientv3.Client
	// The acknowledged put with the highest revision, through any member.
	newest atomic.Pointer[write]
)

// Each function prepares what its operation needs.
var operations = map[string]func(flow) operation{
	"put":        puts,
	"get":        gets,
	"put-or-get": putsOrGets,
	"watch":      watchEvents,
	"update":     updates,
	"hand-over":  handOvers,
	"renew":      renewals,
}

func init() { newest.Store(&write{key: prefix}) }

func puts(f flow) operation {
	return func(client *clientv3.Client) (time.Duration, bool) {
		key, value := fmt.Sprint(prefix, rand.IntN(keyCount)), randomValue(f)
		began := time.Now()
		written := &write{key, Must(client.Put(ctx, key, value)).Header.Revision}
		took := time.Since(began)
		for known := newest.Load(); known.revision < written.revision; known = newest.Load() {
			newest.CompareAndSwap(known, written)
		}
		return took, true
	}
}

// Reads the key that is most likely to be stale.
func gets(flow) operation {
	return func(client *clientv3.Client) (time.Duration, bool) {
		expected, began := newest.Load(), time.Now()
		found := modRevision(Must(client.Get(ctx, expected.key)))
		Require(found >= expected.revision, "stale read at %s: %s has revision %d after the put of revision %d",
			client.Endpoints()[0], expected.key, found, expected.revision)
		return time.Since(began), true
	}
}

// Only the puts are measured.
func putsOrGets(f flow) operation {
	put, get := puts(f), gets(f)
	return func(client *clientv3.Client) (time.Duration, bool) {
		if rand.IntN(2) == 0 {
			return put(client)
		}
		took, _ := get(client)
		return took, false
	}
}

// From sending a put to the leader until its event arrives. For one client.
func watchEvents(f flow) operation {
	key := uniqueKey()
	responses := members[f.Members[0]].Watch(ctx, key, clientv3.WithCreatedNotify())
	Require((<-responses).Created, "failed to create a watcher")
	return func(*clientv3.Client) (time.Duration, bool) {
		revision, began := make(chan int64), time.Now()
		go func() { revision <- Must(members[0].Put(ctx, key, randomValue(f))).Header.Revision }()
		response := <-responses
		took, expected := time.Since(began), <-revision
		events := Must(response.Events, response.Err())
		Require(len(events) == 1 && events[0].Kv.ModRevision == expected, "got %v for revision %d", events, expected)
		return took, true
	}
}

// A get, and a transaction that compares its mod revision, as kube-apiserver sends them. For one client.
func updates(f flow) operation {
	key := uniqueKey()
	return func(client *clientv3.Client) (time.Duration, bool) {
		began := time.Now()
		isUnchanged := clientv3.Compare(clientv3.ModRevision(key), "=", modRevision(Must(client.Get(ctx, key))))
		txn := client.Txn(ctx).If(isUnchanged).Then(clientv3.OpPut(key, randomValue(f))).Else(clientv3.OpGet(key))
		Require(Must(txn.Commit()).Succeeded, "%s has changed without a write", key)
		return time.Since(began), true
	}
}

// From sending Unlock until the waiter's Lock returns. For one client; the flow's two members swap their roles.
func handOvers(f flow) operation {
	name, leases := uniqueKey(), grantLeases(2)
	service := func(side int) v3lockpb.LockClient {
		return v3lockpb.NewLockClient(members[f.Members[side]].ActiveConnection())
	}
	lock := func(side int) []byte {
		return Must(service(side).Lock(ctx, &v3lockpb.LockRequest{Name: []byte(name), Lease: int64(leases[side])})).Key
	}
	holder, heldKey := 0, lock(0)
	return func(*clientv3.Client) (time.Duration, bool) {
		waiter, granted, unlocked := 1-holder, make(chan []byte, 1), make(chan any)
		go func() { granted <- lock(waiter) }()
		// No response shows that a call has begun to wait. etcd needs a write and a read, which are four round trips.
		time.Sleep(seconds(6 * f.PauseSeconds))
		Require(len(granted) == 0, "the lock was granted while it was held")
		request, began := &v3lockpb.UnlockRequest{Key: heldKey}, time.Now()
		go func() { unlocked <- Must(service(holder).Unlock(ctx, request)) }()
		heldKey = <-granted
		took := time.Since(began)
		<-unlocked
		holder = waiter
		return took, true
	}
}

// Each lease has a key, so that a renewal needs a permission, and a stream with at most one renewal in flight.
func renewals(f flow) operation {
	leases, idle := grantLeases(leaseCount), make(chan func(), leaseCount)
	service := etcdserverpb.NewLeaseClient(members[f.Members[0]].ActiveConnection())
	Parallel(leaseCount, leaseCount, func(index int) {
		Must(members[0].Put(ctx, uniqueKey(), "", clientv3.WithLease(leases[index])))
		// The client logs in again for each new stream, so KeepAliveOnce would measure a login.
		stream := Must(service.LeaseKeepAlive(ctx))
		idle <- func() {
			// Recv reports the errors of the stream.
			stream.Send(&etcdserverpb.LeaseKeepAliveRequest{ID: int64(leases[index])})
			ttl := Must(stream.Recv()).TTL
			Require(ttl == leaseTTL, "a renewal returned a TTL of %d s instead of %d s", ttl, leaseTTL)
		}
	})
	return func(*clientv3.Client) (time.Duration, bool) {
		began, renew := time.Now(), <-idle
		renew()
		idle <- renew
		return time.Since(began), true
	}
}

func grantLeases(count int) []clientv3.LeaseID {
	ids := make([]clientv3.LeaseID, count)
	Parallel(count, count, func(index int) { ids[index] = Must(members[0].Grant(ctx, leaseTTL)).ID })
	return ids
}

func modRevision(response *clientv3.GetResponse) int64 {
	if len(response.Kvs) == 0 {
		return 0
	}
	return response.Kvs[0].ModRevision
}

func uniqueKey() string { return prefix + cryptorand.Text() }

func randomValue(f flow) string {
	value := make([]byte, f.ValueBytes)
	cryptorand.Read(value)
	return string(value)
}

// Writes, deletes and compacts the keys, which are in -size groups with a prefix each.

package main

import (
	"crypto/rand"
	"fmt"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	. "almadia/etcd/internal/drive"
)

const (
	dataPrefix        = "/data/"
	txnOpsMax         = 128
	changesPerGroup   = 50
	changeBytes       = 512
	unwatchedKeyCount = 50
)

var (
	// Either all keys exist, or none.
	keyCount int
	leaseOf  = func(group int) clientv3.LeaseID { return clientv3.NoLease }
)

func prefix(group int) string { return fmt.Sprintf("%s%06d/", dataPrefix, group) }

func key(group, index int) string { return fmt.Sprintf("%s%03d", prefix(group), index) }

func putOp(group, index int) clientv3.Op {
	return clientv3.OpPut(key(group, index), "value", clientv3.WithLease(leaseOf(group)))
}

// Commits the operations in full transactions, and returns the revision of each operation.
func commit(count int, op func(int) clientv3.Op) []int64 {
	revisions := make([]int64, 0, count)
	for first := 0; first < count; first += txnOpsMax {
		ops := make([]clientv3.Op, min(txnOpsMax, count-first))
		for offset := range ops {
			ops[offset] = op(first + offset)
		}
		revision := Must(root.Txn(ctx).Then(ops...).Commit()).Header.Revision
		for range ops {
			revisions = append(revisions, revision)
		}
	}
	return revisions
}

// Writes this many keys of every group.
func writeGroups(keys int) {
	for number, revision := range commit(*size*keys, func(n int) clientv3.Op { return putOp(n/keys, n%keys) }) {
		expect(number/keys, number%keys, revision, false)
	}
}

func fill() {
	writeGroups(*groupSize)
	keyCount = *size * *groupSize
}

func put(group int) {
	expect(group, 0, Must(user.Do(ctx, putOp(group, 0))).Put().Header.Revision, false)
}

// The prime spreads the puts over all groups.
func puts() { Parallel(*putCount, concurrency, func(number int) { put(number * 7919 % *size) }) }

// Changes 1,000 keys that no watcher watches.
func history() {
	value := make([]byte, changeBytes)
	commit(*size*changesPerGroup, func(number int) clientv3.Op {
		rand.Read(value)
		return clientv3.OpPut(fmt.Sprint("/status/", number%1000), string(value))
	})
}

func deleteAll() {
	response := Must(root.Delete(ctx, dataPrefix, clientv3.WithPrefix()))
	Require(response.Deleted == int64(keyCount), "deleted %d of %d keys", response.Deleted, keyCount)
	for number := range keyCount {
		expect(number / *groupSize, number%*groupSize, response.Header.Revision, true)
	}
	keyCount = 0
}

func fillUnwatched() {
	commit(txnOpsMax*unwatchedKeyCount, func(number int) clientv3.Op {
		return clientv3.OpPut(fmt.Sprintf("/unwatched/%d/%d", number%txnOpsMax, number), "value")
	})
}

func deleteUnwatched() {
	commit(txnOpsMax, func(number int) clientv3.Op {
		return clientv3.OpDelete(fmt.Sprintf("/unwatched/%d/", number), clientv3.WithPrefix())
	})
	requireCount("/unwatched/", 0)
}

func compact() {
	revision := newRevision()
	Must(root.Compact(ctx, revision, clientv3.WithCompactPhysical()))
	_, err := root.Get(ctx, key(0, 0), clientv3.WithRev(revision-1))
	Require(err == rpctypes.ErrCompacted, "a read before the compaction returned %v", err)
}

func newRevision() int64 { return Must(root.Put(ctx, "/other", "")).Header.Revision }

func checkKeys() { requireCount(dataPrefix, keyCount) }

func requireCount(prefix string, expected int) {
	count := Must(root.Get(ctx, prefix, clientv3.WithPrefix(), clientv3.WithCountOnly())).Count
	Require(count == int64(expected), "%s has %d keys instead of %d", prefix, count, expected)
}

// Gives one key -size more versions, and reads the oldest and the newest until a compaction.
func versions() {
	first := newRevision()
	Parallel(*size, concurrency, func(int) { put(0) })
	isCompacted := false
	on("compact", func() { isCompacted = true })
	on("await", func() {
		if isCompacted {
			return
		}
		for _, later := range []int64{0, int64(*size)} {
			found := Must(root.Get(ctx, key(0, 0), clientv3.WithRev(first+later))).Kvs
			Require(len(found) == 1 && found[0].Version == 1+later, "version %d is %v", 1+later, found)
		}
	})
}

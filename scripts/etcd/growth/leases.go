// Holds a lease for each group of keys.

package main

import (
	"go.etcd.io/etcd/api/v3/etcdserverpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	. "almadia/etcd/internal/drive"
)

func grantLeases(count int) []clientv3.LeaseID {
	ids := make([]clientv3.LeaseID, count)
	Parallel(count, concurrency, func(number int) { ids[number] = Must(root.Grant(ctx, 3600)).ID })
	return ids
}

func revokeLeases(ids []clientv3.LeaseID) {
	Parallel(len(ids), concurrency, func(number int) { Must(root.Revoke(ctx, ids[number])) })
}

func leases() {
	ids := grantLeases(*size)
	leaseOf = func(group int) clientv3.LeaseID { return ids[group] }
	fill()
	on("reconnect", func() { renewLeases(ids) })
	on("check", func() { requireSize("leases", len(Must(root.Leases(ctx)).Leases)) })
	on("tear-down", func() {
		revokeLeases(ids)
		keyCount = 0
	})
}

func renewLeases(ids []clientv3.LeaseID) {
	stream := Must(etcdserverpb.NewLeaseClient(root.ActiveConnection()).LeaseKeepAlive(ctx))
	go func() {
		// Recv reports the errors of the stream.
		for _, id := range ids {
			stream.Send(&etcdserverpb.LeaseKeepAliveRequest{ID: int64(id)})
		}
	}()
	for range ids {
		Require(Must(stream.Recv()).TTL > 0, "a lease has expired")
	}
}

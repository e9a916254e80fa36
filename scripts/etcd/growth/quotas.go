// Sets a quota for each group. The field numbers are those of proto/almadia/usage.proto.

package main

import (
	"strings"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/types/known/emptypb"
	"google.golang.org/protobuf/types/known/wrapperspb"

	. "almadia/etcd/internal/drive"
)

func quotas() {
	eachGroup(func(group int) {
		quota := protowire.AppendString(protowire.AppendTag(nil, 1, protowire.BytesType), prefix(group))
		callQuotas("Set", protowire.AppendVarint(protowire.AppendTag(quota, 3, protowire.VarintType), uint64(*groupSize)))
	})
	// The keys of a group fill its quota exactly, so a count that is too high fails the next fill.
	extraKey := key(*size-1, *groupSize)
	on("check", func() {
		_, err := root.Put(ctx, extraKey, "")
		Require(err != nil && strings.Contains(err.Error(), "quota"), "a put beyond a quota returned %v", err)
	})
	on("tear-down", func() {
		eachGroup(func(group int) { callQuotas("Delete", []byte(prefix(group))) })
		Must(root.Put(ctx, extraKey, ""))
		Must(root.Delete(ctx, extraKey))
	})
}

// Both requests have one length-delimited field with the number 1, as BytesValue has.
func callQuotas(method string, field []byte) {
	err := root.ActiveConnection().Invoke(ctx, "/almadia.v1.Quotas/"+method, wrapperspb.Bytes(field), new(emptypb.Empty))
	Require(err == nil, "%v", err)
}

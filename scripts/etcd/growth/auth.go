// Adds a user, a role or a permission for each group. A password is the user's name.

package main

import (
	"fmt"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"

	. "almadia/etcd/internal/drive"
)

// The name of the client `user`, and of its role.
const writer = "writer"

func tenant(group int) string { return fmt.Sprint("tenant-", group) }

// Adds a user with a role of the same name.
func addUser(name string) {
	Must(root.UserAdd(ctx, name, name))
	addRole(name, name)
}

func deleteUser(name string) {
	Must(root.UserDelete(ctx, name))
	Must(root.RoleDelete(ctx, name))
}

func addRole(name, role string) {
	Must(root.RoleAdd(ctx, role))
	Must(root.UserGrantRole(ctx, name, role))
}

func permit(role, prefix string) {
	readWrite := clientv3.PermissionType(clientv3.PermReadWrite)
	Must(root.RoleGrantPermission(ctx, role, prefix, clientv3.GetPrefixRangeEnd(prefix), readWrite))
}

func changeUsers() {
	addUser("visitor")
	permit("visitor", "/visitor/")
	deleteUser("visitor")
	put(0)
}

// Almadia checks the permissions of waiting calls and of watches up to a second after a change.
func awaitRecheck() { time.Sleep(time.Second) }

// Builds a population under authentication. In the end, the writer must be permitted to write to every group.
func authenticated(what string, add, remove func(group int), count func() int) {
	addUser("root")
	addUser(writer)
	Must(root.AuthEnable(ctx))
	root, user = connect(*endpoint, "root"), connect(*endpoint, writer)
	before := count()
	eachGroup(add)
	on("check", func() {
		requireSize(what, count()-before)
		_, err := user.Put(ctx, "/forbidden", "")
		Require(err == rpctypes.ErrPermissionDenied, "a forbidden put returned %v", err)
	})
	on("tear-down", func() {
		eachGroup(remove)
		Require(count() == before, "some %s remain", what)
	})
}

func users() {
	authenticated("users",
		func(group int) {
			// Hashing a password would hide the cost of the table.
			Must(root.UserAddWithOptions(ctx, tenant(group), "", &clientv3.UserAddOptions{NoPassword: true}))
			addRole(tenant(group), tenant(group))
			permit(tenant(group), prefix(group))
		},
		func(group int) { deleteUser(tenant(group)) },
		func() int { return len(Must(root.UserList(ctx)).Users) })
	permit(writer, dataPrefix)
}

func roles() {
	authenticated("roles",
		func(group int) {
			addRole(writer, tenant(group))
			permit(tenant(group), prefix(group))
		},
		func(group int) { Must(root.RoleDelete(ctx, tenant(group))) },
		func() int { return len(Must(root.UserGet(ctx, writer)).Roles) })
}

func permissions() {
	authenticated("permissions",
		func(group int) { permit(writer, prefix(group)) },
		func(group int) {
			Must(root.RoleRevokePermission(ctx, writer, prefix(group), clientv3.GetPrefixRangeEnd(prefix(group))))
		},
		func() int { return len(Must(root.RoleGet(ctx, writer)).Perm) })
}

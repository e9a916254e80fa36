// Is the client of scripts/benchmarks/growth.py: runs the step on each input line, and then prints "done".
//
// The arguments name populations. Each has -size items, and item N uses group N of the keys.
package main

import (
	"bufio"
	"context"
	"flag"
	"fmt"
	"os"
	"strings"

	clientv3 "go.etcd.io/etcd/client/v3"

	. "almadia/etcd/internal/drive"
)

// The requests that are in flight at a time.
const concurrency = 32

var (
	endpoint  = flag.String("endpoint", "", "the member's client URL")
	size      = flag.Int("size", 0, "the number of items in a population, and of groups of keys")
	groupSize = flag.Int("group-size", 0, "the number of keys in a group")
	putCount  = flag.Int("puts", 0, "the number of puts in the step of that name")

	ctx = context.Background()
	// The same client, unless authentication is enabled.
	root, user *clientv3.Client
	// What the populations add to a step, by its name. Those of "await" end every step of a connected client.
	hooks = map[string][]func(){}
)

var populations = map[string]func(){
	"keys":            func() {},
	"versions":        versions,
	"watchers":        func() { watchers(sharedStream, false) },
	"prefix-watchers": func() { watchers(sharedStream, true) },
	"streams":         func() { watchers(ownStream, true) },
	"connections":     func() { watchers(ownConnection, false) },
	"leases":          leases,
	"lock-waiters":    lockWaiters,
	"users":           users,
	"roles":           roles,
	"permissions":     permissions,
	"quotas":          quotas,
}

func main() {
	flag.Parse()
	var argument string
	steps := map[string]func(){
		"build":            build,
		"fill":             fill,
		"puts":             puts,
		"history":          history,
		"delete":           deleteAll,
		"fill-unwatched":   fillUnwatched,
		"delete-unwatched": deleteUnwatched,
		"compact":          compact,
		"change-users":     changeUsers,
		"disconnect":       disconnect,
		"reconnect":        reconnect,
		"add-member":       func() { addMember(argument) },
		"promote-member":   func() { promoteMember(argument) },
		"move-leader":      moveLeader,
		"remove-member":    removeMember,
		"check":            checkKeys,
		"tear-down":        tearDown,
	}
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); fmt.Println("done") {
		var step string
		step, argument, _ = strings.Cut(lines.Text(), " ")
		steps[step]()
		runHooks(step)
		if step != "disconnect" {
			runHooks("await")
		}
	}
}

func on(step string, hook func()) { hooks[step] = append(hooks[step], hook) }

func runHooks(step string) {
	for _, hook := range hooks[step] {
		hook()
	}
}

func build() {
	root = connect(*endpoint, "")
	user = root
	fill()
	for _, name := range flag.Args() {
		populations[name]()
	}
}

func tearDown() {
	runHooks("tear-down")
	clear(hooks)
	deleteAll()
	compact()
}

func eachGroup(work func(group int)) { Parallel(*size, concurrency, work) }

func requireSize(what string, count int) {
	Require(count == *size, "there are %d %s instead of %d", count, what, *size)
}

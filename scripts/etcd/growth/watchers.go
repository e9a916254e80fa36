// Watches each group, and requires that every watcher receives exactly its events, in order.

package main

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"sync"

	clientv3 "go.etcd.io/etcd/client/v3"

	. "almadia/etcd/internal/drive"
)

type event struct {
	key        string
	revision   int64
	isDeletion bool
}

type watcher struct {
	sync.Mutex
	isPrefix bool
	// The client reads its stream at once, and buffers the responses for this channel.
	responses clientv3.WatchChan
	expected  []event
}

// By group.
var watching []watcher

func sharedStream() clientv3.Watcher  { return user }
func ownStream() clientv3.Watcher     { return clientv3.NewWatcher(user) }
func ownConnection() clientv3.Watcher { return connect(*endpoint, user.Username).Watcher }

// Watches the prefix or the first key of every group.
func watchers(stream func() clientv3.Watcher, isPrefix bool) {
	// The client resumes a quiet watch at the revision of its creation, and would get that revision's events.
	newRevision()
	watchCtx, cancel := context.WithCancel(ctx)
	watching = make([]watcher, *size)
	eachGroup(func(group int) {
		watching[group].isPrefix = isPrefix
		if isPrefix {
			watching[group].responses = stream().Watch(watchCtx, prefix(group), clientv3.WithPrefix())
		} else {
			watching[group].responses = stream().Watch(watchCtx, key(group, 0))
		}
	})
	on("await", func() {
		for group := range watching {
			watching[group].await()
		}
	})
	// Only a new event shows that a watcher has caught up.
	on("reconnect", func() { writeGroups(1) })
	on("change-users", awaitRecheck)
	on("tear-down", func() {
		cancel()
		watching = nil
		poll(hasNoWatchers)
	})
}

func expect(group, index int, revision int64, isDeletion bool) {
	if watching == nil {
		return
	}
	if w := &watching[group]; w.isPrefix || index == 0 {
		w.Lock()
		defer w.Unlock()
		w.expected = append(w.expected, event{key(group, index), revision, isDeletion})
	}
}

func (w *watcher) await() {
	slices.SortStableFunc(w.expected, func(a, b event) int { return cmp.Compare(a.revision, b.revision) })
	var received []event
	for len(received) < len(w.expected) || len(w.responses) > 0 {
		response, isOpen := <-w.responses
		Require(isOpen && response.Err() == nil, "a watch has ended: %v", response.Err())
		for _, one := range response.Events {
			received = append(received, event{string(one.Kv.Key), one.Kv.ModRevision, one.Type == clientv3.EventTypeDelete})
		}
	}
	Require(slices.Equal(received, w.expected), "a watcher received %v instead of %v", received, w.expected)
	w.expected = nil
}

func hasNoWatchers() bool {
	return strings.Contains(page(*endpoint+"/metrics"), "\netcd_debugging_mvcc_watcher_total 0\n")
}

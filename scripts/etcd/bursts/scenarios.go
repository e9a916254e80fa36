package main

import (
	"context"
	"fmt"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	. "almadia/etcd/internal/drive"
)

var scenarios = map[string]func(*clientv3.Client){
	"watches":         func(client *clientv3.Client) { watches(client, false) },
	"watch-streams":   func(client *clientv3.Client) { watches(client, true) },
	"keep-alive-once": keepAliveOnce,
	"requests":        requests,
	"large-messages":  largeMessages,
	"leases":          leases,
	"connections":     connections,
}

func watches(client *clientv3.Client, ownStreams bool) {
	// The client would close a stream with its last watch, instead of cancelling each.
	survivor := client.Watch(background, "survivor")
	ctx, cancel := context.WithCancel(background)
	channels := make([]clientv3.WatchChan, *size)
	Parallel(*size, 200, func(number int) {
		watcher := client.Watcher
		if ownStreams {
			watcher = clientv3.NewWatcher(client)
		}
		channels[number] = watcher.Watch(ctx, "watched")
	})
	expectEvent(client, "watched", channels...)
	cancel()
	for _, channel := range channels {
		for range channel {
		}
	}
	expectEvent(client, "survivor", survivor)
}

func expectEvent(client *clientv3.Client, key string, channels ...clientv3.WatchChan) {
	Must(client.Put(background, key, ""))
	for _, channel := range channels {
		response := <-channel
		Require(len(response.Events) == 1, "a watch got %d events: %v", len(response.Events), response.Err())
	}
}

func keepAliveOnce(client *clientv3.Client) {
	lease := Must(client.Grant(background, 600)).ID
	Parallel(*size, *size/100, func(int) { Must(client.KeepAliveOnce(background, lease)) })
	Must(client.Revoke(background, lease))
}

func requests(client *clientv3.Client) {
	count := *size / 10
	Parallel(count, count, func(int) { Must(client.Get(background, "key")) })
	shared, cancelAll := context.WithCancel(background)
	Parallel(count, count, func(int) {
		defer cancelAll()
		_, _ = client.Get(shared, "key")
	})
	Parallel(count, count, func(int) {
		ctx, cancel := context.WithTimeout(background, 50*time.Millisecond)
		defer cancel()
		_, _ = client.Get(ctx, "key")
	})
}

func largeMessages(client *clientv3.Client) {
	count, value := *size/1000, strings.Repeat("v", 1<<20)
	Parallel(count, count, func(int) {
		Must(client.Put(background, "large", value))
		Require(string(Must(client.Get(background, "large")).Kvs[0].Value) == value, "a value has changed")
	})
}

func leases(client *clientv3.Client) {
	Parallel(*size, 200, func(int) {
		lease := Must(client.Grant(background, *ttl)).ID
		responses := Must(client.KeepAlive(background, lease))
		go func() {
			for range responses {
			}
			Require(false, "the client gave up lease %x", lease)
		}()
	})
	// The driver waits for this line, and then kills the leader.
	fmt.Println("leases: granted")
	time.Sleep(time.Duration(*ttls**ttl) * time.Second)
	left := len(Must(client.Leases(background)).Leases)
	Require(left == *size, "%d of %d leases are left", left, *size)
}

func connections(*clientv3.Client) {
	count := *size / 20
	Parallel(count, count, func(int) { Must(connect().Get(background, "key")) })
}

package main

import (
	"context"
	"fmt"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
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
	parallel(*size, 200, func(number int) {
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
	must(client.Put(background, key, ""))
	for _, channel := range channels {
		response := <-channel
		require(len(response.Events) == 1, "a watch got %d events: %v", len(response.Events), response.Err())
	}
}

func keepAliveOnce(client *clientv3.Client) {
	lease := must(client.Grant(background, 600)).ID
	parallel(*size, *size/100, func(int) { must(client.KeepAliveOnce(background, lease)) })
	must(client.Revoke(background, lease))
}

func requests(client *clientv3.Client) {
	count := *size / 10
	parallel(count, count, func(int) { must(client.Get(background, "key")) })
	shared, cancelAll := context.WithCancel(background)
	parallel(count, count, func(int) {
		defer cancelAll()
		_, _ = client.Get(shared, "key")
	})
	parallel(count, count, func(int) {
		ctx, cancel := context.WithTimeout(background, 50*time.Millisecond)
		defer cancel()
		_, _ = client.Get(ctx, "key")
	})
}

func largeMessages(client *clientv3.Client) {
	count, value := *size/1000, strings.Repeat("v", 1<<20)
	parallel(count, count, func(int) {
		must(client.Put(background, "large", value))
		require(string(must(client.Get(background, "large")).Kvs[0].Value) == value, "a value has changed")
	})
}

func leases(client *clientv3.Client) {
	parallel(*size, 200, func(int) {
		lease := must(client.Grant(background, *ttl)).ID
		responses := must(client.KeepAlive(background, lease))
		go func() {
			for range responses {
			}
			require(false, "the client gave up lease %x", lease)
		}()
	})
	// The driver waits for this line, and then kills the leader.
	fmt.Println("leases: granted")
	time.Sleep(time.Duration(*ttls**ttl) * time.Second)
	left := len(must(client.Leases(background)).Leases)
	require(left == *size, "%d of %d leases are left", left, *size)
}

func connections(*clientv3.Client) {
	count := *size / 20
	parallel(count, count, func(int) { must(connect().Get(background, "key")) })
}

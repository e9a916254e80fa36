// Writes and watches ConfigMaps with client-go, and asks a pod, until SIGTERM. Then it checks what it saw.
//
//	load KUBECONFIG NAMESPACE POD-URL
//
// It prints "ready" when all writers write. Its last line has the longest gap of any one writer in seconds, and the numbers of refused
// writes, acknowledged writes, and watches that had to list again.
package main

import (
	"context"
	"fmt"
	"log"
	"net"
	"net/http"
	"os"
	"os/signal"
	"strconv"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	core "k8s.io/api/core/v1"
	meta "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/watch"
	typed "k8s.io/client-go/kubernetes/typed/core/v1"
	"k8s.io/client-go/tools/cache"
	"k8s.io/client-go/tools/clientcmd"
	watchtools "k8s.io/client-go/tools/watch"
)

const (
	clientCount  = 3
	writePause   = 50 * time.Millisecond
	writeTimeout = 2 * time.Second
)

// A client writes and watches over one kept connection, as a controller does.
type client struct {
	maps         typed.ConfigMapInterface
	acknowledged []string
	refused      int
	gap          time.Duration
	seen         sync.Map
	relists      atomic.Int64
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

// Ends only on an acknowledged write, so that a gap that lasts to the end is measured.
func (c *client) write(running context.Context, id int, started func()) {
	var last time.Time
	for number := 0; ; number++ {
		name := fmt.Sprintf("load-%d-%d", id, number)
		call, cancel := context.WithTimeout(context.Background(), writeTimeout)
		_, err := c.maps.Create(call, &core.ConfigMap{ObjectMeta: meta.ObjectMeta{Name: name}}, meta.CreateOptions{})
		cancel()
		if err != nil {
			c.refused++
			log.Print(name, ": ", err)
		} else {
			if last.IsZero() {
				started()
			} else {
				c.gap = max(c.gap, time.Since(last))
			}
			last = time.Now()
			c.acknowledged = append(c.acknowledged, name)
			if running.Err() != nil {
				return
			}
		}
		time.Sleep(writePause)
	}
}

func (c *client) watch() {
	for ; ; time.Sleep(time.Second) {
		list, err := c.maps.List(context.Background(), meta.ListOptions{})
		if err != nil {
			continue
		}
		for _, object := range list.Items {
			c.seen.Store(object.Name, true)
		}
		last := must(strconv.Atoi(list.ResourceVersion))
		source := &cache.ListWatch{WatchFuncWithContext: c.maps.Watch}
		for event := range must(watchtools.NewRetryWatcherWithContext(context.Background(), list.ResourceVersion, source)).ResultChan() {
			if event.Type != watch.Added {
				continue
			}
			object := event.Object.(*core.ConfigMap)
			version := must(strconv.Atoi(object.ResourceVersion))
			if version <= last {
				log.Fatalf("a watch sent version %d after %d", version, last)
			}
			last = version
			c.seen.Store(object.Name, true)
		}
		// An API server that restarted has no history.
		c.relists.Add(1)
	}
}

func (c *client) awaitSeen(name string, deadline time.Time) {
	for ; time.Now().Before(deadline); time.Sleep(writePause) {
		if _, seen := c.seen.Load(name); seen {
			return
		}
	}
	log.Fatalf("a watch missed %s", name)
}

func askPod(url string) {
	web := http.Client{Timeout: 5 * time.Second, Transport: &http.Transport{DisableKeepAlives: true}}
	for range time.Tick(500 * time.Millisecond) {
		must(web.Get(url)).Body.Close()
	}
}

func main() {
	log.SetFlags(log.Lmicroseconds)
	running, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	context.AfterFunc(running, func() { time.AfterFunc(2*time.Minute, func() { log.Fatal("a client did not recover") }) })
	if os.Args[3] != "" {
		go askPod(os.Args[3])
	}

	var clients []*client
	var writers sync.WaitGroup
	for id := range clientCount {
		config := must(clientcmd.BuildConfigFromFlags("", os.Args[1]))
		config.QPS = -1
		// Clients with the default dialer would share one connection.
		config.Dial = (&net.Dialer{}).DialContext
		c := &client{maps: must(typed.NewForConfig(config)).ConfigMaps(os.Args[2])}
		clients = append(clients, c)
		// One after the other, so that the balancer gives each another API server.
		started := make(chan struct{})
		writers.Go(func() { c.write(running, id, func() { close(started) }) })
		<-started
		go c.watch()
	}
	fmt.Println("ready")
	writers.Wait()

	stored := map[string]bool{}
	for _, object := range must(clients[0].maps.List(context.Background(), meta.ListOptions{})).Items {
		stored[object.Name] = true
	}
	deadline := time.Now().Add(time.Minute)
	var gap time.Duration
	var refused, acknowledged, relists int
	for _, writer := range clients {
		for _, name := range writer.acknowledged {
			if !stored[name] {
				log.Fatalf("%s was acknowledged and is missing", name)
			}
			for _, watcher := range clients {
				watcher.awaitSeen(name, deadline)
			}
		}
		gap, refused, acknowledged = max(gap, writer.gap), refused+writer.refused, acknowledged+len(writer.acknowledged)
	}
	for _, watcher := range clients {
		relists += int(watcher.relists.Load())
	}
	fmt.Printf("%.2f %d %d %d\n", gap.Seconds(), refused, acknowledged, relists)
}

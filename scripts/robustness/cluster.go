package robustness

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/tests/v3/framework/e2e"
	"go.etcd.io/etcd/tests/v3/robustness/client"
	"go.uber.org/zap"
)

const (
	// The time for one step of a run: a start, a fault, or a wait for progress.
	stepTimeout  = time.Minute
	pollInterval = 100 * time.Millisecond
	pollTimeout  = 2 * time.Second

	// Enough for the index of the workloads' keys, but only for a few revisions of their values.
	tinyMemoryBytes = 24 << 10

	// etcd's framework gives each member this many consecutive ports.
	portsPerMember = 5
)

var blocksWereRead = regexp.MustCompile(`(?m)^almadia_store_blocks_read_total [1-9]`)

// A cluster is a set of member processes, each behind one of etcd's peer proxies.
type cluster struct {
	*e2e.EtcdProcessCluster
	t      *testing.T
	logger *zap.Logger
	// One for each member. Their requests are not part of the history, so they must not write.
	clients  []*clientv3.Client
	logFiles []string
	witness  *witness
}

// startCluster starts members of binary, which are killed when the test ends. They log into logDir.
func startCluster(t *testing.T, logger *zap.Logger, binary string, s scenario, logDir string) (*cluster, error) {
	var w *witness
	if s.witnessBinary != "" {
		var err error
		if w, err = startWitness(t, logger, s.witnessBinary, logDir); err != nil {
			return nil, err
		}
	}
	// Almadia takes etcd's command line when it is called by that name.
	e2e.BinPath.Etcd = filepath.Join(t.TempDir(), "etcd")
	if err := os.Symlink(binary, e2e.BinPath.Etcd); err != nil {
		return nil, err
	}
	config := e2e.NewConfig(
		e2e.WithClusterSize(s.members), e2e.WithBasePort(freePortRange(s.members*portsPerMember)),
		e2e.WithPeerProxy(true), e2e.WithIsPeerTLS(true), e2e.WithIsPeerAutoTLS(true),
		e2e.WithWatchProcessNotifyInterval(100*time.Millisecond),
	)
	config.Logger = logger
	processes, err := e2e.InitEtcdProcessCluster(t, config)
	if err != nil {
		return nil, err
	}
	c := &cluster{EtcdProcessCluster: processes, t: t, logger: logger, witness: w}
	t.Cleanup(c.close)
	for i, member := range c.Procs {
		c.logFiles = append(c.logFiles, filepath.Join(logDir, fmt.Sprintf("member-%d.log", i)))
		configure(member.Config(), s, c.logFiles[i])
		if w != nil {
			member.Config().Args = append(member.Config().Args, w.flag)
		}
		memberClient, err := clientv3.New(clientv3.Config{Endpoints: member.EndpointsGRPC(), Logger: zap.NewNop()})
		if err != nil {
			return nil, err
		}
		c.clients = append(c.clients, memberClient)
	}
	err = c.perform(t.Context(), "the first start", func(ctx context.Context, c *cluster) error { return start(ctx, c.Procs...) })
	if err == nil && w != nil {
		for _, member := range c.Procs {
			go discardErrors(member.PeerProxy())
		}
	}
	return c, err
}

func configure(member *e2e.EtcdServerProcessConfig, s scenario, logFile string) {
	member.Args = append(member.Args, "--log-outputs=stderr,"+logFile)
	if s.tinyMemory {
		// The model knows only the compactions that clients request, so the member must not compact when memory is short.
		member.Args = append(member.Args, fmt.Sprintf("--memory-budget-bytes=%d", tinyMemoryBytes), "--auto-compaction-retention=0")
	}
	// Members run in sessions of their own, and would otherwise outlive a test process that is killed.
	if setpriv, err := exec.LookPath("setpriv"); err == nil {
		member.Args = append([]string{"--pdeathsig=KILL", member.ExecPath}, member.Args...)
		member.ExecPath = setpriv
	}
}

// freePortRange returns the first of count free ports, below the range that outgoing connections use.
func freePortRange(count int) int {
	first := 12000 + rand.IntN(20000)
	for port := first; port < first+count; port++ {
		listener, err := net.Listen("tcp", fmt.Sprintf("127.0.0.1:%d", port))
		if err != nil {
			return freePortRange(count)
		}
		listener.Close()
	}
	return first
}

func (c *cluster) close() {
	for _, memberClient := range c.clients {
		memberClient.Close()
	}
	// Errors only say that a member has exited before.
	for _, member := range c.Procs {
		_ = member.Kill()
	}
	_ = c.ConcurrentStop()
}

// perform runs one step. It returns a violation if a member exits instead of starting.
func (c *cluster) perform(ctx context.Context, name string, step func(context.Context, *cluster) error) error {
	c.logger.Info("starting a step", zap.String("step", name))
	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	err := step(ctx, c)
	if err == nil {
		return nil
	}
	exited := strings.Contains(err.Error(), "failed to find etcd ready lines") && !errors.Is(err, context.DeadlineExceeded)
	// Another process may have taken the port while the member was down.
	if exited && !strings.Contains(strings.ToLower(err.Error()), "already in use") {
		return violationf("a member exited instead of starting, in %s: %w", name, err)
	}
	return fmt.Errorf("%s failed: %w", name, err)
}

// poll repeats attempt until it succeeds. It returns a violation as soon as a member has exited.
func (c *cluster) poll(ctx context.Context, goal string, attempt func(context.Context) error) error {
	deadline := time.Now().Add(stepTimeout)
	for {
		for i, member := range c.Procs {
			if !member.IsRunning() {
				return violationf("member %d exited by itself", i)
			}
		}
		attemptCtx, cancel := context.WithTimeout(ctx, pollTimeout)
		err := attempt(attemptCtx)
		cancel()
		if err == nil {
			return nil
		}
		if ctx.Err() != nil || time.Now().After(deadline) {
			return fmt.Errorf("timed out waiting for %s: %w", goal, err)
		}
		time.Sleep(pollInterval)
	}
}

func (c *cluster) leader(ctx context.Context) (leader e2e.EtcdProcess, err error) {
	err = c.poll(ctx, "a leader", func(ctx context.Context) error {
		for i, member := range c.Procs {
			status, err := c.clients[i].Status(ctx, member.Config().ClientURL)
			if err == nil && status.Leader == status.Header.MemberId {
				leader = member
				return nil
			}
		}
		return errors.New("no member reports that it leads")
	})
	return leader, err
}

// awaitWrites waits until every member serves linearizable reads, and then for count more revisions.
func (c *cluster) awaitWrites(ctx context.Context, count int64) error {
	var target int64
	return c.poll(ctx, fmt.Sprintf("%d writes", count), func(ctx context.Context) error {
		var revision int64
		for _, memberClient := range c.clients {
			response, err := memberClient.Get(ctx, "progress")
			if err != nil {
				return err
			}
			revision = response.Header.Revision
		}
		if target == 0 {
			target = revision + count
		}
		if revision < target {
			return fmt.Errorf("too little traffic: the revision is %d, not yet %d", revision, target)
		}
		return nil
	})
}

// awaitDiskReads proves that the tiny memory budget had its effect.
func (c *cluster) awaitDiskReads(ctx context.Context) error {
	return c.awaitMetric(ctx, "values to be read from disk", c.Procs[0], blocksWereRead)
}

func (c *cluster) awaitMetric(ctx context.Context, goal string, member e2e.EtcdProcess, pattern *regexp.Regexp) error {
	return c.poll(ctx, goal, func(ctx context.Context) error {
		request, err := http.NewRequestWithContext(ctx, http.MethodGet, member.Config().ClientURL+"/metrics", nil)
		if err != nil {
			return err
		}
		response, err := http.DefaultClient.Do(request)
		if err != nil {
			return err
		}
		defer response.Body.Close()
		if metrics, err := io.ReadAll(response.Body); err != nil || pattern.Match(metrics) {
			return err
		}
		return fmt.Errorf("no metric matches %s", pattern)
	})
}

// compareHashes polls because etcd's check also fails while a member lags.
func (c *cluster) compareHashes(ctx context.Context) error {
	err := c.poll(ctx, "equal hashes", func(ctx context.Context) error {
		return client.CheckEndOfTestHashKV(ctx, c.EtcdProcessCluster)
	})
	if err != nil && strings.Contains(err.Error(), "hash mismatch") {
		return violation{err}
	}
	return err
}

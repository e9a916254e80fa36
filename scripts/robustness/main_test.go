package robustness

import (
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"go.uber.org/zap"
	"go.uber.org/zap/zaptest"
)

const (
	exitViolation    = 1
	exitInconclusive = 75
)

var (
	almadia = flag.String("almadia", "", "absolute path of the Almadia binary")
	etcd    = flag.String("etcd", "", "absolute path of etcd 3.7, for the control run")
	results = flag.String("results", "", "directory that keeps the logs and histories of failed runs")
	seed    = flag.Uint64("seed", 0, "selects the scenarios")
	full    = flag.Bool("full", false, "run all combinations")
	distant = flag.Bool("distant", false, "give clusters of three uneven delays, so that followers commit")
	saved   = flag.String("history", "", "the history of a failed run, for TestSavedHistory")
	plant   = flag.Bool("plant", false, "report the planted lost write as a real one")
	pairFor = flag.Duration("pair", 0, "TestPair starts runs for this long")

	violated atomic.Bool
)

// TestMain reports any failure other than a violation as inconclusive, because etcd's helpers fail a test on timeouts.
func TestMain(m *testing.M) {
	if m.Run() != 0 {
		exitFailed()
	}
}

func exitFailed() {
	if violated.Load() {
		os.Exit(exitViolation)
	}
	os.Exit(exitInconclusive)
}

func TestAlmadia(t *testing.T) {
	scenarios := someScenarios(*seed)
	if *full {
		scenarios = allScenarios(*seed)
	}
	if *plant {
		scenarios = []scenario{lostWriteScenario}
	}
	for _, s := range scenarios {
		s.isDistant = *distant && s.members == 3
		t.Run(s.String(), func(t *testing.T) {
			_, err := run(t, *almadia, s)
			require(t, err)
		})
	}
}

// TestPair runs two members, whose witness is in a real etcd.
func TestPair(t *testing.T) {
	if *pairFor <= 0 {
		t.Skip("no -pair was given")
	}
	rng := rand.New(rand.NewPCG(*seed, 0))
	var runs, faults, takeovers int
	end := time.Now().Add(*pairFor)
	for number := 0; number == 0 || time.Now().Before(end) && !violated.Load(); number++ {
		s := pairScenario(rng, *etcd)
		t.Run(fmt.Sprintf("%d,%s", number, s.workload.name), func(t *testing.T) {
			runs++
			t.Log(s)
			h, err := run(t, *almadia, s)
			require(t, err)
			faults, takeovers = faults+len(s.faults), takeovers+h.takeovers
		})
	}
	t.Logf("%d runs; those that passed had %d faults and %d takeovers", runs, faults, takeovers)
	// On a busy machine, an outage can end before its takeover.
	if needed := max(runs, 1) * (len(pairFaults) - 1); takeovers < needed {
		require(t, fmt.Errorf("too few takeovers: %d instead of at least %d", takeovers, needed))
	}
}

// TestEtcdControl shows that the checks, and the reconstruction in particular, accept a real etcd.
func TestEtcdControl(t *testing.T) {
	_, err := run(t, *etcd, scenario{workload: workloads[*seed%uint64(len(workloads))], faults: []fault{killLeader}, members: 3})
	require(t, err)
}

// TestSavedHistory repeats the checks on the history of a failed run.
func TestSavedHistory(t *testing.T) {
	if *saved == "" {
		t.Skip("no -history was given")
	}
	h, err := loadHistory(*saved)
	require(t, err)
	summary, err := check(zaptest.NewLogger(t), h)
	require(t, err)
	t.Log(summary)
}

// require ends the test on an error, and remembers a violation for the exit code.
func require(t *testing.T, err error) {
	t.Helper()
	if isViolation(err) {
		violated.Store(true)
		t.Fatalf("VIOLATION: %v", err)
	} else if err != nil {
		t.Fatalf("inconclusive: %v", err)
	}
}

// run records and checks one scenario. If the test fails, its logs and its history are kept.
func run(t *testing.T, binary string, s scenario) (history, error) {
	if binary == "" {
		t.Skip("no binary was given: use run.sh")
	}
	// Some of etcd's helpers ignore their context.
	watchdog := time.AfterFunc(2*runTimeout, func() {
		fmt.Printf("%s did not end within %s\n", t.Name(), 2*runTimeout)
		exitFailed()
	})
	defer watchdog.Stop()
	dir, logger := resultsDir(t)
	c, err := startCluster(t, logger, binary, s, dir)
	if err != nil {
		return history{}, fmt.Errorf("failed to start the cluster: %w", err)
	}
	h, runErr := record(c, s)
	h.takeovers = c.takeoverCount()
	t.Cleanup(func() {
		if !t.Failed() {
			return
		}
		if err := h.save(logger, filepath.Join(dir, "history")); err != nil {
			t.Logf("failed to save the history: %v", err)
		}
	})
	summary, checkErr := check(logger, h)
	if checkErr == nil {
		t.Log(summary)
	}
	return h, errors.Join(runErr, checkErr)
}

func resultsDir(t *testing.T) (string, *zap.Logger) {
	dir, err := os.MkdirTemp(*results, strings.ReplaceAll(strings.ReplaceAll(t.Name(), "/", "-"), ",", "-")+"-")
	require(t, err)
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("logs and history: %s", dir)
		} else {
			os.RemoveAll(dir)
		}
	})
	config := zap.NewDevelopmentConfig()
	config.OutputPaths, config.DisableStacktrace = []string{filepath.Join(dir, "suite.log")}, true
	logger, err := config.Build()
	require(t, err)
	return dir, logger
}

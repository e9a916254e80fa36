package robustness

import (
	"context"
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"testing"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/pkg/v3/proxy"
	"go.uber.org/zap"
)

// A witness is a cluster of one member, which a pair reaches through a proxy.
type witness struct {
	store *cluster
	proxy proxy.Server
	flag  string
}

func startWitness(t *testing.T, logger *zap.Logger, binary, logDir string) (*witness, error) {
	logDir = filepath.Join(logDir, "witness")
	if err := os.Mkdir(logDir, 0o755); err != nil {
		return nil, err
	}
	store, err := startCluster(t, logger, binary, scenario{members: 1}, logDir)
	if err != nil {
		return nil, fmt.Errorf("failed to start the witness: %w", err)
	}
	to, err := url.Parse(store.Procs[0].Config().ClientURL)
	if err != nil {
		return nil, err
	}
	from := url.URL{Scheme: "tcp", Host: fmt.Sprintf("127.0.0.1:%d", freePortRange(1))}
	server := proxy.NewServer(proxy.ServerConfig{Logger: zap.NewNop(), From: from, To: *to})
	select {
	case <-server.Ready():
	case err := <-server.Error():
		return nil, err
	}
	t.Cleanup(func() { server.Close() })
	go discardErrors(server)
	return &witness{store: store, proxy: server, flag: "--witness=etcd://" + from.Host + "/site"}, nil
}

// discardErrors keeps a proxy working while its target is down. It blocks when its channel of errors is full.
func discardErrors(server proxy.Server) {
	for {
		select {
		case <-server.Error():
		case <-server.Done():
			return
		}
	}
}

var witnessFaults = []fault{
	{"KillWitness", func(ctx context.Context, c *cluster) error {
		return killForOutage(ctx, c.witness.store.Procs[0])
	}},
	// A request can take effect after its sender has given up or died.
	{"HoldWitnessRequests", func(_ context.Context, c *cluster) error {
		c.witness.proxy.PauseTx()
		defer c.witness.proxy.UnpauseTx()
		return outage()
	}},
	{"HoldWitnessResponses", func(_ context.Context, c *cluster) error {
		c.witness.proxy.PauseRx()
		defer c.witness.proxy.UnpauseRx()
		return outage()
	}},
	// Both members then read the record before either has claimed it.
	{"SlowWitness", func(_ context.Context, c *cluster) error {
		c.witness.proxy.DelayTx(outageMin/5, outageMin/10)
		defer c.witness.proxy.UndelayTx()
		return outage()
	}},
	{"DeleteWitness", func(ctx context.Context, c *cluster) error {
		_, err := c.witness.store.clients[0].Delete(ctx, "", clientv3.WithPrefix())
		return err
	}},
}

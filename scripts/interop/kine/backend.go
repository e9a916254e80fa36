//go:build !old

package main

import (
	"context"
	"sync"
	"time"

	"github.com/k3s-io/kine/pkg/drivers"
	_ "github.com/k3s-io/kine/pkg/drivers/mysql"
	"github.com/k3s-io/kine/pkg/server"
)

// Unlike kine's default, a compaction retains no revisions, so that a test can overtake a reader.
func openBackend(ctx context.Context, endpoint string) (server.Backend, error) {
	_, backend, err := drivers.New(ctx, &sync.WaitGroup{}, &drivers.Config{
		Endpoint:         endpoint,
		CompactTimeout:   time.Minute,
		CompactBatchSize: 1000,
		PollBatchSize:    500,
		PollInterval:     time.Second,
	})
	return backend, err
}

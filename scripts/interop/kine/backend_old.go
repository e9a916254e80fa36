//go:build old

package main

import (
	"context"

	"github.com/k3s-io/kine/pkg/drivers"
	"github.com/k3s-io/kine/pkg/server"
)

// For the release in old.mod, which lists keys by prefix instead of by range.
func openBackend(ctx context.Context, endpoint string) (server.Backend, error) {
	_, backend, err := drivers.New(ctx, &drivers.Config{Endpoint: endpoint})
	return backend, err
}

// Breaks and restores the connections, and moves the leadership to a second member and back.

package main

import (
	"context"
	"io"
	"net"
	"net/http"
	"strings"
	"sync"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"

	. "almadia/etcd/internal/drive"
)

var (
	// Is locked between disconnect and reconnect, so that the clients' attempts to connect wait.
	dialing     sync.Mutex
	connections []net.Conn

	second   *clientv3.Client
	secondID uint64
)

func connect(url, name string) *clientv3.Client {
	dial := func(ctx context.Context, address string) (net.Conn, error) {
		dialing.Lock()
		defer dialing.Unlock()
		connection, err := new(net.Dialer).DialContext(ctx, "tcp", address)
		if err == nil {
			connections = append(connections, connection)
		}
		return connection, err
	}
	patient := grpc.ConnectParams{Backoff: backoff.DefaultConfig, MinConnectTimeout: time.Hour}
	return Must(clientv3.New(clientv3.Config{
		Endpoints:   []string{url},
		Username:    name,
		Password:    name,
		Logger:      zap.NewNop(),
		DialOptions: []grpc.DialOption{grpc.WithContextDialer(dial), grpc.WithConnectParams(patient)},
	}))
}

func disconnect() {
	dialing.Lock()
	for _, connection := range connections {
		connection.Close()
	}
	connections = nil
}

func reconnect() {
	dialing.Unlock()
	// The client repeats a read that meets the closed connection, but not a write.
	Must(root.Get(ctx, key(0, 0)))
	Must(user.Get(ctx, key(0, 0)))
}

func addMember(peerURL string) {
	secondID = Must(root.MemberAddAsLearner(ctx, []string{peerURL})).Member.ID
}

func promoteMember(url string) {
	poll(func() bool {
		_, err := root.MemberPromote(ctx, secondID)
		Require(err == nil || err == rpctypes.ErrMemberLearnerNotReady, "%v", err)
		return err == nil
	})
	// A member rejects a login until it has applied its promotion, and it is ready only then.
	poll(func() bool { return strings.TrimSpace(page(url+"/readyz")) == "ok" })
	second = connect(url, root.Username)
}

func moveLeader() {
	firstID := Must(root.Status(ctx, *endpoint)).Header.MemberId
	transfer(root, secondID)
	transfer(second, firstID)
}

func transfer(leader *clientv3.Client, target uint64) {
	Must(leader.MoveLeader(ctx, target))
	put(0)
	Require(Must(root.Status(ctx, *endpoint)).Leader == target, "the leadership has not moved")
}

func removeMember() {
	second.Close()
	Must(root.MemberRemove(ctx, secondID))
}

func page(url string) string {
	response := Must(http.Get(url))
	defer response.Body.Close()
	return string(Must(io.ReadAll(response.Body)))
}

// Has no deadline, because growth_run.py limits every step.
func poll(isDone func() bool) {
	for !isDone() {
		time.Sleep(100 * time.Millisecond)
	}
}

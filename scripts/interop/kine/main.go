// Serves the real kine on SQLite, PostgreSQL or MySQL. kine's own program also links NATS and S3, which take minutes to build.
package main

import (
	"context"
	"flag"
	"log"
	"net"
	"strings"
	"time"

	_ "github.com/k3s-io/kine/pkg/drivers/pgsql"
	_ "github.com/k3s-io/kine/pkg/drivers/sqlite"
	"github.com/k3s-io/kine/pkg/server"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
)

func main() {
	endpoint := flag.String("endpoint", "", "sqlite://FILE, postgres://DSN or mysql://DSN")
	address := flag.String("listen-address", "", "HOST:PORT or unix://FILE")
	certFile := flag.String("server-cert-file", "", "certificate, for TLS")
	keyFile := flag.String("server-key-file", "", "key of the certificate")
	flag.Parse()

	backend, err := openBackend(context.Background(), *endpoint)
	check(err)
	check(backend.Start(context.Background()))

	var options []grpc.ServerOption
	if *certFile != "" {
		tls, err := credentials.NewServerTLSFromFile(*certFile, *keyFile)
		check(err)
		options = append(options, grpc.Creds(tls))
	}
	network := "tcp"
	path, isSocket := strings.CutPrefix(*address, "unix://")
	if isSocket {
		network = "unix"
	}
	listener, err := net.Listen(network, path)
	check(err)
	service := grpc.NewServer(options...)
	server.New(backend, "http", 5*time.Second, "3.6.11").Register(service)
	check(service.Serve(listener))
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

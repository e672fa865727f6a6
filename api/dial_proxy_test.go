package api_test

import (
	"context"
	"crypto/tls"
	"fmt"
	"net"
	"os"
	"os/exec"
	"testing"

	"google.golang.org/grpc"

	"github.com/tidegate/tidegate/api"
	"github.com/tidegate/tidegate/api/client"
	"github.com/tidegate/tidegate/controller"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// TestOnlyClusterConnectionsIgnoreProxy checks that HTTPS_PROXY applies to the clients of the API,
// but not to nodes and collectors. Go reads that variable once, so each case has its own process.
func TestOnlyClusterConnectionsIgnoreProxy(t *testing.T) {
	const caseVariable = "TIDEGATE_TEST_PROXY_CASE"
	// The map gives, for each kind of client, the listener that its connection must reach.
	wants := map[string]string{"command line": "proxy", "Go client": "proxy", "collector": "server", "node": "server"}
	name := os.Getenv(caseVariable)
	if name == "" {
		for name := range wants {
			child := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^"+t.Name()+"$", "-test.timeout=1m") //nolint:gosec // It is this test.
			child.Env = []string{caseVariable + "=" + name}
			if out, err := child.CombinedOutput(); err != nil {
				t.Errorf("child process for case %s failed: %v\n%s", name, err, out)
			}
		}
		return
	}
	// The rest runs in the child process. The first listener to accept a connection reports its
	// role.
	reached := make(chan string, len(wants))
	listen := func(role string) int {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = l.Close() })
		go func() {
			if conn, err := l.Accept(); err == nil {
				reached <- role
				_ = conn.Close()
			}
		}()
		return l.Addr().(*net.TCPAddr).Port
	}
	t.Setenv("HTTPS_PROXY", fmt.Sprintf("http://127.0.0.1:%d", listen("proxy")))
	// Go never uses a proxy for 127.0.0.1. The unspecified address reaches the same listener.
	server := fmt.Sprintf("0.0.0.0:%d", listen("server"))
	go func() {
		reached <- fmt.Sprint("no listener: ", callServerAs(t.Context(), name, server))
	}()
	if got := <-reached; got != wants[name] {
		t.Errorf("the %s reached %q, want %q", name, got, wants[name])
	}
}

// callServerAs makes one call to a server with the named kind of client.
func callServerAs(ctx context.Context, kind, server string) error {
	cfg := &tls.Config{MinVersion: tls.VersionTLS13}
	switch kind {
	case "node":
		dialer := api.NewDialer(cfg.Clone, testCluster)
		defer func() { _ = dialer.Close() }()
		conn, err := dialer.Dial(controller.Member{ID: "n2", APIAddress: server})
		if err == nil {
			_, err = pb.NewClusterServiceClient(conn).Status(ctx, &pb.StatusRequest{})
		}
		return err
	case "command line":
		conn, err := grpc.NewClient("passthrough:///"+server, api.DialOptions(cfg)...)
		if err != nil {
			return err
		}
		defer func() { _ = conn.Close() }()
		_, err = pb.NewClusterServiceClient(conn).Status(ctx, &pb.StatusRequest{})
		return err
	default:
		c, err := client.New(client.Config{Servers: []string{server}, TLS: cfg, NoProxy: kind == "collector"})
		if err != nil {
			return err
		}
		defer func() { _ = c.Close() }()
		_, err = c.Report(ctx, &pb.Signal{AttackId: "a1"})
		return err
	}
}

package client

import (
	"context"
	"net"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/grpc/test/bufconn"

	"github.com/tidegate/tidegate/internal/testing/faketime"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// slowConn limits reads to 1 Mbit/s.
type slowConn struct{ net.Conn }

func (c slowConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b[:min(len(b), 4096)])
	time.Sleep(time.Duration(n) * time.Second / (1e6 / 8))
	return n, err
}

// Backup sends six parts, one every ten seconds. It then ends the stream, or blocks if a.hangs is
// set.
func (a *fakeClusterServer) Backup(_ *pb.BackupRequest, stream pb.ClusterService_BackupServer) error {
	for range 6 {
		time.Sleep(10 * time.Second)
		if err := stream.Send(&pb.BackupResponse{Part: []byte(a.name)}); err != nil {
			return err
		}
	}
	if a.hangs {
		<-stream.Context().Done()
	}
	return nil
}

// newSlowClient returns a client with a timeout of 15 s and a slowConn to each server.
func newSlowClient(t *testing.T, servers ...*fakeClusterServer) *Client {
	t.Helper()
	ca, dir := newCAAndClientDir(t)
	cfg := Config{TLSDir: dir, Timeout: 15 * time.Second}
	lines := map[string]*bufconn.Listener{}
	cfg.Dial = func(ctx context.Context, address string) (net.Conn, error) {
		c, err := lines[address].DialContext(ctx)
		return slowConn{c}, err
	}
	for _, a := range servers {
		address := net.JoinHostPort(a.name, "7400")
		lines[address], cfg.Servers = bufconn.Listen(1<<16), append(cfg.Servers, address)
		serveOn(t, ca, a, lines[address], a.name)
	}
	c, err := New(cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = c.Close() })
	return c
}

// TestSlowResponseMayOutlastTimeout checks that a response that has begun is read to the end, even
// after the timeout, and that a server that hangs is skipped after its share of the timeout.
func TestSlowResponseMayOutlastTimeout(t *testing.T) {
	long := strings.Repeat("x", 3<<20) // takes 25 s at 1 Mbit/s
	// The fields least and most bound the call's duration. Each of three servers gets 5 s of the 15
	// s timeout to begin its response, so two that hang add 10 s.
	for _, row := range []struct {
		name    string
		servers []*fakeClusterServer
		least   time.Duration
		most    time.Duration
	}{
		{"all are slow", []*fakeClusterServer{{name: "n1", payload: long}, {name: "n2", payload: "no"}, {name: "n3", payload: "no"}}, 25 * time.Second, 28 * time.Second},
		{"two hang", []*fakeClusterServer{{name: "n1", hangs: true}, {name: "n2", hangs: true}, {name: "n3", payload: long}}, 35 * time.Second, 38 * time.Second},
	} {
		t.Run(row.name, func(t *testing.T) {
			faketime.Test(t, func(t *testing.T) {
				c, began := newSlowClient(t, row.servers...), time.Now()
				got, err := c.Cluster.Status(t.Context(), &pb.StatusRequest{})
				if took := time.Since(began); err != nil || got.GetCluster() != long || took < row.least || took > row.most {
					t.Errorf("Status() = %d bytes, %v after %s; want %d bytes, nil after %s to %s", len(got.GetCluster()), err, took, len(long), row.least, row.most)
				}
			})
		})
	}
}

// TestCallTimesOutWhenAllServersHang checks that a call fails with DeadlineExceeded after the
// client's timeout of 15 s if no server responds.
func TestCallTimesOutWhenAllServersHang(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		c, began := newSlowClient(t, &fakeClusterServer{name: "n1", hangs: true}, &fakeClusterServer{name: "n2", hangs: true}), time.Now()
		_, err := c.Cluster.Status(t.Context(), &pb.StatusRequest{})
		if took := time.Since(began); status.Code(err) != codes.DeadlineExceeded || took > 16*time.Second {
			t.Errorf("Status() = %v after %s, want DeadlineExceeded within 16s", err, took)
		}
	})
}

// TestStreamTimesOutOnlyWhenIdle checks that a stream may last longer than the timeout, and fails
// only if no message arrives for that long.
func TestStreamTimesOutOnlyWhenIdle(t *testing.T) {
	// The server sends six parts in 60 s. If it then hangs, the timeout of 15 s ends the stream at
	// 75 s.
	for name, hangs := range map[string]bool{"it ends": false, "it hangs": true} {
		t.Run(name, func(t *testing.T) {
			faketime.Test(t, func(t *testing.T) {
				c, began := newSlowClient(t, &fakeClusterServer{name: "n1", hangs: hangs}), time.Now()
				stream, err := c.Cluster.Backup(t.Context(), &pb.BackupRequest{})
				parts := 0
				for ; err == nil; parts++ {
					_, err = stream.Recv()
				}
				took := time.Since(began)
				// The count includes the final call of Recv, which fails, so 7 stands for 6 parts.
				if parts != 7 || hangs != (status.Code(err) == codes.DeadlineExceeded) || took < time.Minute || took > 76*time.Second {
					t.Errorf("Recv() = %v after %d parts and %s; want 6 parts in 60s to 76s (DeadlineExceeded: %t)", err, parts-1, took, hangs)
				}
			})
		})
	}
}

package node

import (
	"context"
	"crypto/tls"
	"encoding/hex"
	"io/fs"
	"log/slog"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/tidegate/tidegate/api"
	"github.com/tidegate/tidegate/api/auth"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// TestNodeRejectsUnauthenticatedClientsAndKeepsFilesPrivate checks how the node treats
// unauthenticated clients. It first creates a token, because only then does the TLS handshake admit
// clients without a certificate. If such a client presents no token, every method must reject it
// before it sends a message, and its calls must not flood the log.
//
// The test also checks that only the node's user can access the files that the node creates, even
// in an existing world-readable data directory.
func TestNodeRejectsUnauthenticatedClientsAndKeepsFilesPrivate(t *testing.T) {
	cfg := singleNodeConfig(t)
	if err := os.Mkdir(cfg.DataDir, 0o755); err != nil {
		t.Fatal(err)
	}
	log, up := &syncBuffer{}, make(chan Addresses, 1)
	n, err := New(cfg, Deps{Logger: slog.New(slog.NewTextHandler(log, nil)), Listening: func(a Addresses) { up <- a }})
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() { ended <- n.Run(ctx) }()
	at := <-up
	getUntilStatus(t, "http://"+at.HTTP+"/readyz", http.StatusOK)
	admin, _, _, err := auth.ClientTLS(auth.FilesIn(cfg.OwnPKIDirs().Admin))
	if err != nil {
		t.Fatal(err)
	}
	dial := func(cfg *tls.Config) *grpc.ClientConn {
		conn, err := grpc.NewClient("passthrough:///"+at.API, api.DialOptions(cfg)...)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = conn.Close() })
		return conn
	}
	token, err := auth.NewToken(cfg.Cluster.Name, "bot")
	if err != nil {
		t.Fatal(err)
	}
	hash := auth.TokenHash(token)
	if _, err = pb.NewTokenServiceClient(dial(admin)).CreateToken(t.Context(), &pb.CreateTokenRequest{
		RequestId: "t", Reason: "test", Name: "bot", Role: "viewer", Lifetime: durationpb.New(time.Hour), Hash: hex.EncodeToString(hash[:]),
	}); err != nil {
		t.Fatal(err)
	}
	bare := admin.Clone()
	bare.Certificates = nil
	stranger, before := dial(bare), strings.Count(log.String(), "\n")
	for method := range auth.Table() {
		for range 5 {
			call, end := context.WithTimeout(t.Context(), 10*time.Second)
			stream, err := stranger.NewStream(call, &grpc.StreamDesc{ClientStreams: true}, method)
			if err == nil {
				err = stream.RecvMsg(&emptypb.Empty{})
			}
			if end(); status.Code(err) != codes.Unauthenticated {
				t.Errorf("%s without credentials: error %v, want Unauthenticated", method, err)
			}
		}
	}
	if lines := strings.Count(log.String(), "\n") - before; lines > 5 {
		t.Errorf("the rejected calls added %d log lines, want at most 5", lines)
	}
	cancel()
	if err := <-ended; err != nil {
		t.Fatal(err)
	}
	err = filepath.WalkDir(cfg.DataDir, func(path string, d fs.DirEntry, err error) error {
		if err != nil || path == cfg.DataDir {
			return err
		}
		info, err := d.Info()
		if err == nil && info.Mode().Perm()&0o077 != 0 {
			t.Errorf("%s has mode %v, want no permissions for group or others", path, info.Mode())
		}
		if d.IsDir() {
			return fs.SkipDir // a private directory also protects its contents
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
}

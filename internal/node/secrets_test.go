package node

import (
	"bytes"
	"context"
	"crypto/tls"
	"encoding/base64"
	"encoding/hex"
	"encoding/pem"
	"log/slog"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/encoding/prototext"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/tidegate/tidegate/api"
	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/api/webhook"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// syncBuffer is a log buffer that is safe for concurrent use.
type syncBuffer struct {
	mu sync.Mutex // guards the field below
	b  bytes.Buffer
}

func (l *syncBuffer) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.Write(p)
}

// TestSecretsNeverAppearInLogsOrResponses runs a node at debug level and has it use correct and
// wrong secrets. It checks that no secret appears in the log, the metrics, the audit file or API
// responses.
func TestSecretsNeverAppearInLogsOrResponses(t *testing.T) {
	const right, wrong, md5 = "right-4f1c9b2e7a6d5038", "wrong-8e7d6c5b4a392817", "md5-2b7e151628aed2a6"
	cfg := singleNodeConfig(t)
	file := filepath.Join(t.TempDir(), "hook")
	if err := os.WriteFile(file, []byte(right+"\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	password := filepath.Join(t.TempDir(), "edge")
	if err := os.WriteFile(password, []byte(md5+"\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	cfg.Secrets = map[string]string{"hook": file, "edge": password}
	cfg.REST = REST{Listen: "127.0.0.1:0", Webhooks: []Webhook{{
		Hook: webhook.Hook{Name: "am", Kind: webhook.Alertmanager, Source: "prometheus", Proof: webhook.Bearer}, SecretName: "hook",
	}}}
	log, up := &syncBuffer{}, make(chan Addresses, 1)
	n, err := New(cfg, Deps{
		Logger:    slog.New(slog.NewTextHandler(log, &slog.HandlerOptions{Level: slog.LevelDebug})),
		Listening: func(a Addresses) { up <- a },
	})
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() { ended <- n.Run(ctx) }()
	at := <-up
	getUntilStatus(t, "http://"+at.HTTP+"/readyz", http.StatusOK)
	client, _, _, err := auth.ClientTLS(auth.FilesIn(cfg.OwnPKIDirs().Operator))
	if err != nil {
		t.Fatal(err)
	}
	open := &tls.Config{RootCAs: client.RootCAs, MinVersion: tls.VersionTLS13}
	codes := map[string]int{}
	for _, secret := range []string{right, wrong} {
		for _, path := range []string{"/v1/webhooks/am", "/v1/cluster"} {
			req, err := http.NewRequestWithContext(t.Context(), http.MethodPost, "https://"+at.REST+path, strings.NewReader(`{"password":"`+secret+`"}`))
			if err != nil {
				t.Fatal(err)
			}
			req.Header.Set("Authorization", "Bearer "+secret)
			tr := &http.Transport{TLSClientConfig: open}
			resp, err := (&http.Client{Transport: tr}).Do(req)
			if err != nil {
				t.Fatal(err)
			}
			resp.Body.Close()
			tr.CloseIdleConnections()
			codes[secret[:5]+path] = resp.StatusCode
		}
	}
	if codes["right/v1/webhooks/am"] == codes["wrong/v1/webhooks/am"] {
		t.Errorf("status codes = %v, want the webhook to treat the right and the wrong secret differently", codes)
	}
	token, answers := useSecrets(t, cfg, at)
	metrics := getUntilStatus(t, "http://"+at.HTTP+"/metrics", http.StatusOK)
	cancel()
	if err := <-ended; err != nil {
		t.Fatal(err)
	}
	secrets := map[string]string{"the webhook's secret": right, "a wrong one": wrong, "the router's password": md5, "the bearer token": token}
	key, err := os.ReadFile(auth.FilesIn(cfg.OwnPKIDirs().Node).Key)
	if err != nil {
		t.Fatal(err)
	}
	block, _ := pem.Decode(key)
	// A part of the key's base64 encoding stands for the whole key.
	secrets["the node's key"] = base64.StdEncoding.EncodeToString(block.Bytes)[40:80]
	trail, err := os.ReadFile(filepath.Join(cfg.DataDir, "audit", "audit-000001.jsonl"))
	if err != nil {
		t.Fatal(err)
	}
	for where, text := range map[string]string{"log": log.b.String(), "metrics": metrics, "audit file": string(trail), "API": answers} {
		if text == "" {
			t.Errorf("the %s output is empty, want some text to search", where)
		}
		for what, secret := range secrets {
			if strings.Contains(text, secret) {
				t.Errorf("the %s output contains %s, want no secrets", where, what)
			}
		}
	}
}

// useSecrets makes the node dial a router with the password in the secret "edge", and calls the API
// with a bearer token. It returns the secret part of the token, and the API's responses about
// peers, the cluster, tokens, the router's document and the audit log.
func useSecrets(t *testing.T, cfg Config, at Addresses) (secret, answers string) {
	t.Helper()
	admin, _, _, err := auth.ClientTLS(auth.FilesIn(cfg.OwnPKIDirs().Admin))
	if err != nil {
		t.Fatal(err)
	}
	token, err := auth.NewToken(cfg.Cluster.Name, "bot")
	if err != nil {
		t.Fatal(err)
	}
	hash := auth.TokenHash(token)
	dial := func(cfg *tls.Config, opts ...grpc.DialOption) *grpc.ClientConn {
		conn, err := grpc.NewClient("passthrough:///"+at.API, append(api.DialOptions(cfg), opts...)...)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = conn.Close() })
		return conn
	}
	conn := dial(admin)
	_, err = pb.NewInventoryServiceClient(conn).Apply(t.Context(), &pb.ApplyRequest{RequestId: "a", Reason: "test", Documents: []*pb.Document{{
		Document: &pb.Document_Router{Router: &pb.Router{
			Name: "edge", Address: "127.0.0.1", Port: 1, Asn: 65010, Group: "edge", Families: []string{"ipv4"}, Validation: "disabled-by-import-policy",
			Profile: "gobgp", MaxPrefix: 100, PasswordSecret: "edge",
		}},
	}}})
	if err != nil {
		t.Fatal(err)
	}
	_, err = pb.NewTokenServiceClient(conn).CreateToken(t.Context(), &pb.CreateTokenRequest{
		RequestId: "t", Reason: "test", Name: "bot", Role: "viewer", Lifetime: durationpb.New(time.Hour), Hash: hex.EncodeToString(hash[:]),
	})
	if err != nil {
		t.Fatal(err)
	}
	bare := admin.Clone()
	bare.Certificates = nil
	viewer := dial(bare, grpc.WithPerRPCCredentials(auth.Bearer(token)))
	rules := pb.NewRuleServiceClient(viewer)
	for {
		peers, err := rules.ListPeers(t.Context(), &pb.ListPeersRequest{})
		if err != nil {
			t.Fatal(err)
		}
		if len(peers.GetPeers()) == 1 && peers.GetPeers()[0].GetLastError() != "" {
			// The speaker has dialled with the password.
			answers += prototext.Format(peers)
			break
		}
		select {
		case <-t.Context().Done():
			t.Fatal("the router was not dialled")
		case <-time.After(20 * time.Millisecond):
		}
	}
	for _, ask := range []func() (proto.Message, error){
		func() (proto.Message, error) {
			return pb.NewClusterServiceClient(viewer).Status(t.Context(), &pb.StatusRequest{})
		},
		func() (proto.Message, error) {
			return pb.NewTokenServiceClient(conn).ListTokens(t.Context(), &pb.ListTokensRequest{})
		},
		func() (proto.Message, error) {
			return pb.NewInventoryServiceClient(viewer).GetDocument(t.Context(), &pb.GetDocumentRequest{Ref: &pb.DocumentRef{Kind: "Router", Name: "edge"}})
		},
		func() (proto.Message, error) {
			return pb.NewAuditServiceClient(viewer).List(t.Context(), &pb.AuditServiceListRequest{})
		},
	} {
		m, err := ask()
		if err != nil {
			t.Fatal(err)
		}
		answers += prototext.Format(m)
	}
	return token[strings.LastIndex(token, "~")+1:], answers
}

// String returns everything that has been written.
func (l *syncBuffer) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.String()
}

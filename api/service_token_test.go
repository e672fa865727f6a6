package api_test

import (
	"context"
	"encoding/hex"
	"net/http"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/tidegate/tidegate/api"
	"github.com/tidegate/tidegate/api/apierror"
	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/api/rest"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// createToken registers a new token in the lab and returns its secret text.
func (l *lab) createToken(name, role string, change ...func(*pb.CreateTokenRequest)) string {
	l.t.Helper()
	text, err := auth.NewToken(testCluster, name)
	if err != nil {
		l.t.Fatal(err)
	}
	hash := auth.TokenHash(text)
	req := &pb.CreateTokenRequest{
		RequestId: "token-" + name, Reason: "test", Name: name, Role: role, Lifetime: durationpb.New(time.Hour), Hash: hex.EncodeToString(hash[:]),
	}
	for _, f := range change {
		f(req)
	}
	if _, err := pb.NewTokenServiceClient(l.dial("n2", auth.Admin, "root")).CreateToken(l.t.Context(), req); err != nil {
		l.t.Fatal(err)
	}
	return text
}

// revokeToken revokes the token with the given name.
func (l *lab) revokeToken(name string) {
	l.t.Helper()
	req := &pb.RevokeTokenRequest{RequestId: "revoke-" + name, Reason: "lost", Name: name}
	if _, err := pb.NewTokenServiceClient(l.dial("n1", auth.Admin, "root")).RevokeToken(l.t.Context(), req); err != nil {
		l.t.Fatal(err)
	}
}

// dialWithToken returns a connection without a client certificate. It sends token as a bearer
// token, unless token is empty.
func (l *lab) dialWithToken(to, token string) *grpc.ClientConn {
	l.t.Helper()
	cfg, _, _, err := auth.ClientTLS(l.issue(auth.Viewer, "x"))
	if err != nil {
		l.t.Fatal(err)
	}
	cfg.Certificates = nil
	opts := api.DialOptions(cfg)
	if token != "" {
		opts = append(opts, grpc.WithPerRPCCredentials(auth.Bearer(token)))
	}
	conn, err := grpc.NewClient("passthrough:///"+l.nodes[to].addr, opts...)
	if err != nil {
		l.t.Fatal(err)
	}
	l.t.Cleanup(func() { _ = conn.Close() })
	return conn
}

func listMitigations(t *testing.T, conn grpc.ClientConnInterface) error {
	t.Helper()
	_, err := pb.NewMitigationServiceClient(conn).List(t.Context(), &pb.ListRequest{})
	return err
}

// TestTokenGrantsPermissionsOfItsRole checks that a token grants the permissions of its role over
// gRPC and REST, on the leader and through a follower. Audit records name the token, and its secret
// never appears in the log.
func TestTokenGrantsPermissionsOfItsRole(t *testing.T) {
	l := newLab(t, "n1", "n2")
	l.loadSample()
	if err := listMitigations(t, l.dialWithToken("n1", "")); err == nil || status.Code(err) != codes.Unavailable {
		t.Errorf("no certificate while no token exists: error = %v, want Unavailable from the TLS handshake", err)
	}
	operator, viewer := l.createToken("bot", "operator"), l.createToken("eyes", "viewer")
	detector := l.createToken("probe", "detector", func(r *pb.CreateTokenRequest) { r.Source = "fnm-1" })
	customer := l.createToken("portal", "customer", func(r *pb.CreateTokenRequest) { r.Customer = "uni-a" })
	if err := listMitigations(t, l.dialWithToken("n1", "")); status.Code(err) != codes.Unauthenticated {
		t.Errorf("neither a certificate nor a token: error = %v, want Unauthenticated", err)
	}
	// The operator's token starts one mitigation for uni-a and one for lab-b.
	for _, node := range []string{"n1", "n2"} {
		m := startMitigation(t, l.dialWithToken(node, operator), map[string]string{"n1": "203.0.113.9", "n2": "203.0.113.130"}[node])
		head, _ := l.fake.State().AuditHead()
		if m.GetBy() != "operator/bot;token=bot" || string(head.By) != m.GetBy() {
			t.Errorf("through %s: mitigation by %s, audit record by %s; want both by operator/bot;token=bot", node, m.GetBy(), head.By)
		}
	}
	if err := listMitigations(t, l.dialWithToken("n2", viewer)); err != nil {
		t.Error(err)
	}
	if _, err := pb.NewTokenServiceClient(l.dialWithToken("n1", operator)).ListTokens(t.Context(), &pb.ListTokensRequest{}); status.Code(err) != codes.PermissionDenied {
		t.Errorf("ListTokens() with an operator's token: error = %v, want PermissionDenied", err)
	}
	own, err := pb.NewMitigationServiceClient(l.dialWithToken("n1", customer)).List(t.Context(), &pb.ListRequest{})
	if err != nil || len(own.GetMitigations()) != 1 || own.GetMitigations()[0].GetCustomer() != "uni-a" {
		t.Errorf("List() with a customer's token = %v, %v; want only the mitigation of uni-a", own, err)
	}
	reported, err := pb.NewSignalServiceClient(l.dialWithToken("n2", detector)).Report(t.Context(), &pb.ReportRequest{Signals: []*pb.Signal{{
		AttackId: "a", Seq: 1, Kind: pb.SignalKind_SIGNAL_KIND_START, Targets: []string{"203.0.113.99"}, Vector: "dns_amplification", BitsPerSecond: 1e9,
	}}})
	if err != nil || reported.GetVerdicts()[0].GetMitigation() == "" {
		t.Fatalf("Report() with a detector's token = %v, %v; want a mitigation", reported, err)
	}
	head, _ := l.fake.State().AuditHead()
	if head.By != "detector/fnm-1;token=probe" || !strings.Contains(strings.Join(head.Objects, " "), "Attack/fnm-1/a") {
		t.Errorf("audit record by %s on %v, want detector/fnm-1;token=probe on Attack/fnm-1/a", head.By, head.Objects)
	}

	// Over REST, only the unaltered token with the scheme Bearer is accepted.
	url, web := l.startGateway("n1", rest.Config{}), l.httpClient("", "x")
	if got := doRequest(t, web, http.MethodGet, url+"/v1/mitigations", "", "Authorization", "Bearer "+viewer); got.code != http.StatusOK {
		t.Errorf("GET with a valid token = %d %s, want 200", got.code, got.body)
	}
	altered := viewer[:len(viewer)-2] + "AA"
	if altered == viewer { // The secret is random, so it may already end with these characters.
		altered = viewer[:len(viewer)-2] + "BA"
	}
	for name, header := range map[string]string{"none": "", "another": "Bearer " + altered, "not a bearer": "Basic " + viewer} {
		if got := doRequest(t, web, http.MethodGet, url+"/v1/mitigations", "", "Authorization", header); got.code != http.StatusUnauthorized {
			t.Errorf("GET with Authorization case %q = %d %s, want 401", name, got.code, got.body)
		}
	}
	for _, secret := range []string{operator, viewer, detector, customer} {
		if part := secret[strings.LastIndex(secret, "~")+1:]; strings.Contains(l.logs.String(), part) {
			t.Error("log contains the secret of a token")
		}
	}
}

// TestInvalidAndRevokedTokensAreRejected checks that invalid, revoked and ambiguous tokens are
// rejected. The error does not repeat the token, and is the same for a wrong secret, an unknown
// name and a revoked token.
func TestInvalidAndRevokedTokensAreRejected(t *testing.T) {
	l := newLab(t, "n1", "n2")
	l.loadSample()
	good, revoked := l.createToken("good", "viewer"), l.createToken("revoked", "viewer")
	l.revokeToken("revoked")
	fresh := func(cluster, name string) string {
		s, err := auth.NewToken(cluster, name)
		if err != nil {
			t.Fatal(err)
		}
		return s
	}
	// The stored hash of this token differs from its real hash in the last digit.
	nearly := l.createToken("nearly", "viewer", func(r *pb.CreateTokenRequest) {
		digit := "0"
		if strings.HasSuffix(r.GetHash(), digit) {
			digit = "1"
		}
		r.Hash = r.GetHash()[:63] + digit
	})
	const answer = "the token is unknown, expired or revoked"
	for _, row := range []struct{ name, token, text string }{
		{"another secret", fresh(testCluster, "good"), answer},
		{"an unknown name", fresh(testCluster, "nobody"), answer},
		{"all of its hash but the last digit", nearly, answer},
		{"revoked", revoked, answer},
		{"of another cluster", fresh("prod", "good"), `belongs to cluster "prod"`},
		{"cut short", good[:len(good)-1], "cannot read token"},
		{"with more", good + "A", "cannot read token"},
		{"a secret with the length of a hash", "tdg~" + testCluster + "~good~" + hex.EncodeToString(make([]byte, 32)), "cannot read token"},
		{"not one", "hello", "cannot read token"},
	} {
		t.Run(row.name, func(t *testing.T) {
			err := listMitigations(t, l.dialWithToken("n1", row.token))
			if status.Code(err) != codes.Unauthenticated || !strings.Contains(err.Error(), row.text) || strings.Contains(err.Error(), row.token) {
				t.Errorf("List() error = %v, want Unauthenticated with %q and without the token", err, row.text)
			}
		})
	}
	t.Run("good", func(t *testing.T) {
		if err := listMitigations(t, l.dialWithToken("n1", good)); err != nil {
			t.Error(err)
		}
	})
	t.Run("beside a certificate", func(t *testing.T) {
		ctx := metadata.AppendToOutgoingContext(t.Context(), auth.Authorization, "Bearer "+good)
		_, err := pb.NewMitigationServiceClient(l.dial("n1", auth.Viewer, "v")).List(ctx, &pb.ListRequest{})
		if status.Code(err) != codes.Unauthenticated || !strings.Contains(err.Error(), "a token were presented; use only one") {
			t.Errorf("List() error = %v, want Unauthenticated with \"a token were presented; use only one\"", err)
		}
	})
	t.Run("beside another one", func(t *testing.T) {
		ctx := metadata.AppendToOutgoingContext(t.Context(), auth.Authorization, "Bearer "+revoked)
		_, err := pb.NewMitigationServiceClient(l.dialWithToken("n1", good)).List(ctx, &pb.ListRequest{})
		if status.Code(err) != codes.Unauthenticated || !strings.Contains(err.Error(), "want exactly one header "+auth.Authorization) {
			t.Errorf("List() error = %v, want Unauthenticated with %q", err, "want exactly one header "+auth.Authorization)
		}
	})
	t.Run("forwarded by a node that missed the revocation", func(t *testing.T) {
		for behalf, want := range map[string]codes.Code{
			"viewer/good;token=good": codes.OK, "viewer/revoked;token=revoked": codes.Unauthenticated, "viewer/x;token=nobody": codes.Unauthenticated,
			"operator/good;token=good": codes.Unauthenticated, "admin/root;token=good": codes.Unauthenticated,
		} {
			ctx := metadata.NewOutgoingContext(t.Context(), metadata.Pairs(auth.OnBehalfOf, behalf, auth.Hop, "1"))
			_, err := pb.NewMitigationServiceClient(l.dial("n1", auth.Member, "n2")).List(ctx, &pb.ListRequest{})
			if status.Code(err) != want {
				t.Errorf("List() on behalf of %s: error = %v, want %v", behalf, err, want)
			}
		}
	})
	t.Run("in the clear", func(t *testing.T) {
		conn, err := grpc.NewClient("passthrough:///"+l.nodes["n1"].addr, grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithPerRPCCredentials(auth.Bearer(good)))
		if err == nil {
			_ = conn.Close()
			t.Error("NewClient() with a token but without TLS succeeded, want an error")
		}
	})
}

// TestRevokingTokenEndsItsStreams checks that revoking a token ends the streams that were opened
// with it.
func TestRevokingTokenEndsItsStreams(t *testing.T) {
	l := newLab(t, "n1", "n2")
	l.loadSample()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	stream, err := pb.NewMitigationServiceClient(l.dialWithToken("n2", l.createToken("eyes", "viewer"))).Watch(ctx, &pb.WatchRequest{})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := stream.Header(); err != nil { // Wait until the server has accepted the stream.
		t.Fatal(err)
	}
	l.revokeToken("eyes")
	if _, err := stream.Recv(); status.Code(err) != codes.Unauthenticated {
		t.Errorf("Recv() after the revocation: error = %v, want Unauthenticated", err)
	}
}

// TestPerTokenRateLimitIsEnforced checks that a token's own limit on calls per second is enforced.
func TestPerTokenRateLimitIsEnforced(t *testing.T) {
	l := newLab(t, "n1", "n2")
	l.loadSample()
	slow := l.dialWithToken("n1", l.createToken("slow", "viewer", func(r *pb.CreateTokenRequest) { r.PerSecond = 1 }))
	var last error
	for range 200 { // far more calls than the limit allows in that time
		if last = listMitigations(t, slow); last != nil {
			break
		}
	}
	if status.Code(last) != codes.ResourceExhausted || apierror.ErrorReason(last) != apierror.ReasonRateLimited {
		t.Errorf("last error = %v, want ResourceExhausted with reason rate_limited", last)
	}
}

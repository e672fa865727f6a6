package client

import (
	"context"
	"errors"
	"fmt"
	"net"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/protoadapt"
	"google.golang.org/protobuf/testing/protocmp"

	"github.com/tidegate/tidegate/api/apierror"
	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/api/auth/pki"
	"github.com/tidegate/tidegate/internal/config/manifest"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

func withDetails(t *testing.T, c codes.Code, text string, details ...protoadapt.MessageV1) error {
	t.Helper()
	st, err := status.New(c, text).WithDetails(details...)
	if err != nil {
		t.Fatal(err)
	}
	return st.Err()
}

// TestExitCodeFor checks the exit code for local errors, verdicts and every gRPC code, also when
// the error is wrapped. Each exit code must be listed in ExitCodes.
func TestExitCodeFor(t *testing.T) {
	verdict := func(k pb.VerdictKind, fields ...*pb.FieldViolation) error {
		return VerdictError(&pb.Verdict{Kind: k, Code: "c", Text: "t", Violations: fields})
	}
	rows := []struct {
		name string
		err  error
		want int
	}{
		{"nil", nil, ExitDone},
		{"a local error", errors.New("x"), ExitFailed},
		{"usage", &UsageError{Text: "x"}, ExitUsage},
		{"wrapped usage", fmt.Errorf("y: %w", &UsageError{Text: "x"}), ExitUsage},
		{"a local NotFoundError", fmt.Errorf("y: %w", &NotFoundError{Text: "x"}), ExitNotFound},
		{"mitigated", verdict(pb.VerdictKind_VERDICT_KIND_MITIGATED), ExitDone},
		{"merged", verdict(pb.VerdictKind_VERDICT_KIND_MERGED), ExitDone},
		{"observed", verdict(pb.VerdictKind_VERDICT_KIND_OBSERVED), ExitDone},
		{"ended", verdict(pb.VerdictKind_VERDICT_KIND_ENDED), ExitDone},
		{"refused", verdict(pb.VerdictKind_VERDICT_KIND_REFUSED), ExitRefused},
		{"malformed", verdict(pb.VerdictKind_VERDICT_KIND_REFUSED, &pb.FieldViolation{Field: "f"}), ExitUsage},
		{"retry", verdict(pb.VerdictKind_VERDICT_KIND_RETRY), ExitUnavailable},
	}
	for code, want := range map[codes.Code]int{
		codes.OK: ExitDone, codes.Canceled: ExitFailed, codes.Unknown: ExitFailed, codes.InvalidArgument: ExitUsage, codes.DeadlineExceeded: ExitUnavailable,
		codes.NotFound: ExitNotFound, codes.AlreadyExists: ExitRefused, codes.PermissionDenied: ExitDenied, codes.ResourceExhausted: ExitUnavailable,
		codes.FailedPrecondition: ExitRefused, codes.Aborted: ExitUnavailable, codes.OutOfRange: ExitUsage, codes.Unimplemented: ExitFailed,
		codes.Internal: ExitFailed, codes.Unavailable: ExitUnavailable, codes.DataLoss: ExitFailed, codes.Unauthenticated: ExitDenied,
	} {
		err := status.Error(code, "x")
		rows = append(rows, struct {
			name string
			err  error
			want int
		}{code.String(), err, want})
		if err != nil {
			rows = append(rows, struct {
				name string
				err  error
				want int
			}{code.String() + ", wrapped", fmt.Errorf("y: %w", errors.Join(err)), want})
		}
	}
	known := map[int]bool{}
	for _, c := range ExitCodes() {
		known[c.Code] = true
	}
	for _, r := range rows {
		t.Run(r.name, func(t *testing.T) {
			if got := ExitCodeFor(r.err); got != r.want || !known[got] {
				t.Errorf("ExitCodeFor(%v) = %d (listed in ExitCodes: %t), want the listed code %d", r.err, got, known[got], r.want)
			}
		})
	}
}

// TestExplain checks the text and the list of invalid fields that Explain produces for local
// errors, gRPC errors and refusals.
func TestExplain(t *testing.T) {
	one, two := &pb.FieldViolation{Field: "targets[0]", Problem: "has host bits", Fix: "write 203.0.113.0/24"}, &pb.FieldViolation{Field: "reason", Problem: "it is missing"}
	rows := []struct {
		name string
		err  error
		want Explanation
	}{
		{"a local error", errors.New("disk full"), Explanation{Text: "disk full"}},
		{"a wrapped status", errors.Join(status.Error(codes.NotFound, "there is no mitigation M9")), Explanation{Text: "not found: there is no mitigation M9"}},
		{"a refusal", withDetails(t, codes.FailedPrecondition, "a link", &errdetails.ErrorInfo{Reason: "target_protected", Domain: apierror.Domain}), Explanation{Text: "refused: a link (target_protected)"}},
		{"too many removals", withDetails(t, codes.FailedPrecondition, "allow 4", &errdetails.ErrorInfo{Reason: "removals_need_number", Domain: apierror.Domain}), Explanation{Text: "refused: allow 4 (removals_need_number); to confirm, pass that number with --allow-removals"}},
		{"one field", withDetails(t, codes.InvalidArgument, "targets[0]: has host bits", one), Explanation{Text: "malformed: targets[0]: has host bits"}},
		{"two fields", withDetails(t, codes.InvalidArgument, "targets[0]: has host bits (and 1 more)", one, two), Explanation{Text: "malformed: 2 problems found:", Fields: []*pb.FieldViolation{one, two}}},
		{"a verdict", VerdictError(&pb.Verdict{Kind: pb.VerdictKind_VERDICT_KIND_REFUSED, Code: "c", Text: "no", Violations: []*pb.FieldViolation{two}}), Explanation{Text: "refused (c): no", Fields: []*pb.FieldViolation{two}}},
		{"an unknown outcome", status.Error(codes.DeadlineExceeded, "no answer in time"), Explanation{Text: "no answer in time (a write may or may not have been applied): no answer in time"}},
	}
	for _, r := range rows {
		t.Run(r.name, func(t *testing.T) {
			if diff := cmp.Diff(r.want, Explain(r.err), protocmp.Transform()); diff != "" {
				t.Errorf("explanation (-want +got):\n%s", diff)
			}
		})
	}
}

// TestExplainReadErrorOmitsWriteWarning checks that the timeout of a read does not warn, as Explain
// does, that a write may have been applied.
func TestExplainReadErrorOmitsWriteWarning(t *testing.T) {
	err := status.Error(codes.DeadlineExceeded, "too slow")
	if got, want := ExplainReadError(err).Text, "no answer in time: too slow"; got != want {
		t.Errorf("ExplainReadError(%v) = %q, want %q", err, got, want)
	}
}

// TestLocateViolations checks that LocateViolations turns a field violation into a usage error with
// its file, line and column, and returns other errors unchanged.
func TestLocateViolations(t *testing.T) {
	docs, err := manifest.Parse("a.yaml", []byte("kind: Customer\nid: x\nofficial: [203.0.113.1/24]\n"))
	if err != nil {
		t.Fatal(err)
	}
	in := withDetails(t, codes.InvalidArgument, "x", &pb.FieldViolation{Document: "Customer/x", Field: "official[0]", Problem: "has host bits", Fix: "write 203.0.113.0/24"})
	got := LocateViolations(in, docs)
	if want := "a.yaml:3:12: official[0]: has host bits; write 203.0.113.0/24"; got.Error() != want {
		t.Errorf("LocateViolations() = %q, want %q", got, want)
	}
	if ExitCodeFor(got) != ExitUsage {
		t.Errorf("ExitCodeFor(LocateViolations()) = %d, want %d", ExitCodeFor(got), ExitUsage)
	}
	other := status.Error(codes.Unavailable, "x")
	if got := LocateViolations(other, docs); !errors.Is(got, other) {
		t.Errorf("LocateViolations(%v) = %v, want the same error", other, got)
	}
}

// fakeClusterServer responds to Status with its own name as the leader, or with err.
type fakeClusterServer struct {
	pb.UnimplementedClusterServiceServer
	name    string
	err     error
	hangs   bool   // accept calls, but block until they are cancelled
	payload string // returned as the cluster name, to control the size of the response
}

func (a *fakeClusterServer) Status(ctx context.Context, _ *pb.StatusRequest) (*pb.StatusResponse, error) {
	if a.hangs {
		<-ctx.Done() // The deadline may expire here before it does at the client.
		return nil, status.FromContextError(ctx.Err()).Err()
	}
	return &pb.StatusResponse{Leader: a.name, Cluster: a.payload}, a.err
}

// newCAAndClientDir returns a new CA and a directory with a viewer's certificate from it.
func newCAAndClientDir(t *testing.T) (*pki.CA, string) {
	t.Helper()
	ca, err := pki.NewCA("demo")
	if err != nil {
		t.Fatal(err)
	}
	b, err := ca.Issue(auth.Viewer, "carol")
	if err != nil {
		t.Fatal(err)
	}
	dir := filepath.Join(t.TempDir(), "carol")
	if err := b.Write(dir, false); err != nil {
		t.Fatal(err)
	}
	return ca, dir
}

func serve(t *testing.T, ca *pki.CA, a *fakeClusterServer) string {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	serveOn(t, ca, a, l, "127.0.0.1")
	return l.Addr().String()
}

// serveOn serves a on l until the test ends, with a certificate for host.
func serveOn(t *testing.T, ca *pki.CA, a *fakeClusterServer, l net.Listener, host string) {
	t.Helper()
	b, err := ca.Issue(auth.Member, a.name, host)
	if err != nil {
		t.Fatal(err)
	}
	dir := filepath.Join(t.TempDir(), a.name)
	if err := b.Write(dir, false); err != nil {
		t.Fatal(err)
	}
	cfg, err := auth.ServerTLS(auth.FilesIn(dir), "demo")
	if err != nil {
		t.Fatal(err)
	}
	g := grpc.NewServer(grpc.Creds(credentials.NewTLS(cfg)))
	pb.RegisterClusterServiceServer(g, a)
	ended := make(chan error, 1)
	go func() { ended <- g.Serve(l) }()
	t.Cleanup(func() {
		g.Stop()
		<-ended
	})
}

// unusedAddress returns a loopback address with no listener.
func unusedAddress(t *testing.T) string {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	return l.Addr().String()
}

// TestClientTriesServersInOrder checks that a call goes to the first server, and moves on to the
// next only if that server is down or returns Unavailable.
func TestClientTriesServersInOrder(t *testing.T) {
	ca, dir := newCAAndClientDir(t)
	first := serve(t, ca, &fakeClusterServer{name: "n1"})
	second := serve(t, ca, &fakeClusterServer{name: "n2"})
	leaderless := serve(t, ca, &fakeClusterServer{name: "n3", err: status.Error(codes.Unavailable, "there is no leader")})
	refusing := serve(t, ca, &fakeClusterServer{name: "n4", err: status.Error(codes.FailedPrecondition, "no")})
	// Each server reports itself as the leader, so want names the server that must answer.
	rows := []struct {
		name    string
		servers []string
		want    string
		code    codes.Code
	}{
		{"the first answers", []string{first, second}, "n1", codes.OK},
		{"the first is down", []string{unusedAddress(t), second}, "n2", codes.OK},
		{"the first is unavailable", []string{leaderless, second}, "n2", codes.OK},
		{"a refusal is not retried", []string{refusing, first}, "", codes.FailedPrecondition},
		{"none is available", []string{unusedAddress(t), leaderless}, "", codes.Unavailable},
	}
	for _, r := range rows {
		t.Run(r.name, func(t *testing.T) {
			c, err := New(Config{Servers: r.servers, TLSDir: dir})
			if err != nil {
				t.Fatal(err)
			}
			defer c.Close()
			got, err := c.Cluster.Status(t.Context(), &pb.StatusRequest{})
			if status.Code(err) != r.code || got.GetLeader() != r.want {
				t.Errorf("Status() = leader %q, %v; want %q, %s", got.GetLeader(), err, r.want, r.code)
			}
		})
	}
}

// TestClientFailsOverFromHungServer checks that a server that hangs uses only its share of the
// deadline, so that the next server can still respond.
func TestClientFailsOverFromHungServer(t *testing.T) {
	ca, dir := newCAAndClientDir(t)
	c, err := New(Config{Servers: []string{serve(t, ca, &fakeClusterServer{name: "n1", hangs: true}), serve(t, ca, &fakeClusterServer{name: "n2"})}, TLSDir: dir})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
	defer cancel()
	if got, err := c.Cluster.Status(ctx, &pb.StatusRequest{}); err != nil || got.GetLeader() != "n2" {
		t.Errorf("Status() = leader %q, %v; want n2, nil", got.GetLeader(), err)
	}
}

// TestTryServersRetriesUntilCancelled checks that tryServers retries after Unavailable until a call
// succeeds, and returns the last error if the context is cancelled.
func TestTryServersRetriesUntilCancelled(t *testing.T) {
	calls := 0
	p := &serverPool{conns: []*grpc.ClientConn{nil}, servers: []string{"127.0.0.1:7400"}, retryFor: time.Minute}
	err := p.tryServers(t.Context(), func(*grpc.ClientConn) error {
		if calls++; calls < 3 {
			return status.Error(codes.Unavailable, "no leader")
		}
		return nil
	})
	if err != nil || calls != 3 {
		t.Errorf("tryServers() = %v after %d calls, want nil after 3", err, calls)
	}
	ctx, cancel := context.WithCancel(t.Context())
	err = p.tryServers(ctx, func(*grpc.ClientConn) error {
		cancel()
		return status.Error(codes.Unavailable, "no leader")
	})
	if status.Code(err) != codes.Unavailable {
		t.Errorf("tryServers() with a cancelled context = %v, want the last error, Unavailable", err)
	}
}

// TestNewRejectsIncompleteConfig checks that New returns a usage error that names what is missing
// if there is no server, no TLS directory, or no certificate in that directory.
func TestNewRejectsIncompleteConfig(t *testing.T) {
	_, dir := newCAAndClientDir(t)
	rows := []struct {
		name string
		cfg  Config
		want string
	}{
		{"no server", Config{TLSDir: dir}, "--server"},
		{"no certificate", Config{Servers: []string{"127.0.0.1:1"}}, "--tls-dir"},
		{"an empty directory", Config{Servers: []string{"127.0.0.1:1"}, TLSDir: t.TempDir()}, "ca.pem, cert.pem and key.pem"},
	}
	for _, r := range rows {
		t.Run(r.name, func(t *testing.T) {
			_, err := New(r.cfg)
			if err == nil || !strings.Contains(err.Error(), r.want) || ExitCodeFor(err) != ExitUsage {
				t.Errorf("New() = %v with exit code %d, want an error that names %s with exit code %d", err, ExitCodeFor(err), r.want, ExitUsage)
			}
		})
	}
}

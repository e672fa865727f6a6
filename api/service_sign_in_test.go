package api_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/tidegate/tidegate/api/apierror"
	"github.com/tidegate/tidegate/api/auth"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// fakeLinkIssuer creates fake sign-in links that name the node and the caller, and state whether
// the caller's certificate has an expiry time.
type fakeLinkIssuer string

func (n fakeLinkIssuer) Link(id auth.Identity, cert auth.Certificate) (string, time.Time) {
	return fmt.Sprintf("%s for %s, ends %t", string(n), id, !cert.Expires.IsZero()), labStart
}

// TestSignInLinkNeedsDirectCredentials checks that the called node itself issues a sign-in link,
// and only to a caller that presents a certificate or token to that node. Signed-in and forwarded
// callers get none.
func TestSignInLinkNeedsDirectCredentials(t *testing.T) {
	l := newLab(t, "n1", "n2")
	l.loadSample()
	token := l.createToken("eyes", "viewer")
	vouched, err := auth.VouchFor(auth.Identity{Role: auth.Operator, Name: "alice"})
	if err != nil {
		t.Fatal(err)
	}
	inside, err := l.nodes["n1"].server.Inside().Dial(vouched)
	if err != nil {
		t.Fatal(err)
	}
	defer inside.Close()
	linearizable := metadata.AppendToOutgoingContext(t.Context(), auth.Consistency, "linearizable")
	got := map[string]string{}
	for _, row := range []struct {
		name string
		call func() (*pb.CreateLinkResponse, error)
	}{
		{"leader", func() (*pb.CreateLinkResponse, error) {
			return pb.NewDeskServiceClient(l.dial("n1", auth.Operator, "alice")).CreateLink(t.Context(), &pb.CreateLinkRequest{})
		}},
		{"follower", func() (*pb.CreateLinkResponse, error) {
			return pb.NewDeskServiceClient(l.dial("n2", auth.Customer, "uni-a/bob")).CreateLink(t.Context(), &pb.CreateLinkRequest{})
		}},
		{"token", func() (*pb.CreateLinkResponse, error) {
			return pb.NewDeskServiceClient(l.dialWithToken("n2", token)).CreateLink(t.Context(), &pb.CreateLinkRequest{})
		}},
		{"somebody who is signed in", func() (*pb.CreateLinkResponse, error) {
			return pb.NewDeskServiceClient(inside).CreateLink(t.Context(), &pb.CreateLinkRequest{})
		}},
		{"forwarded", func() (*pb.CreateLinkResponse, error) {
			return pb.NewDeskServiceClient(l.dial("n2", auth.Operator, "alice")).CreateLink(linearizable, &pb.CreateLinkRequest{})
		}},
	} {
		r, err := row.call()
		if got[row.name] = r.GetUrl(); err != nil {
			got[row.name] = status.Code(err).String() + " " + apierror.ErrorReason(err)
		}
	}
	// A fake link names the node that issued it and the caller. It says "ends true" if the caller
	// has a certificate with an expiry time.
	if diff := cmp.Diff(map[string]string{
		"leader": "n1 for operator/alice, ends true", "follower": "n2 for customer/uni-a/bob, ends true", "token": "n2 for viewer/eyes;token=eyes, ends false",
		"somebody who is signed in": "FailedPrecondition " + apierror.ReasonNoProof, "forwarded": "FailedPrecondition " + apierror.ReasonNoProof,
	}, got); diff != "" {
		t.Errorf("links (-want +got):\n%s", diff)
	}
}

// TestInProcessCallsHaveUsersPermissions checks in-process connections with a vouched identity, as
// the web UI uses them. Calls have the identity's permissions and are attributed to it, also
// through a follower. Revoked tokens and invalid identities are rejected.
func TestInProcessCallsHaveUsersPermissions(t *testing.T) {
	l := newLab(t, "n1", "n2")
	l.loadSample()
	dial := func(id auth.Identity) pb.MitigationServiceClient {
		who, err := auth.VouchFor(id)
		if err != nil {
			t.Fatal(err)
		}
		conn, err := l.nodes["n2"].server.Inside().Dial(who)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = conn.Close() })
		return pb.NewMitigationServiceClient(conn)
	}
	start := &pb.StartRequest{RequestId: "a", Reason: "test", Targets: []string{"203.0.113.9"}, Match: "proto udp", Action: &pb.Action{Discard: true}}
	r, err := dial(auth.Identity{Role: auth.Operator, Name: "alice", Account: "a1"}).Start(t.Context(), start)
	if by := r.GetMitigation().GetBy(); err != nil || by != "operator/alice;account=a1" {
		t.Errorf("Start() by = %q, %v; want operator/alice;account=a1", by, err)
	}
	if _, err := dial(auth.Identity{Role: auth.Viewer, Name: "eve", Account: "a2"}).Start(t.Context(), start); status.Code(err) != codes.PermissionDenied {
		t.Errorf("Start() as a viewer: error = %v, want PermissionDenied", err)
	}
	l.createToken("eyes", "viewer")
	eyes := dial(auth.Identity{Role: auth.Viewer, Name: "eyes", Token: "eyes"})
	if _, err := eyes.List(t.Context(), &pb.ListRequest{}); err != nil {
		t.Errorf("List() with a valid token: error = %v, want nil", err)
	}
	l.revokeToken("eyes")
	if _, err := eyes.List(t.Context(), &pb.ListRequest{}); status.Code(err) != codes.Unauthenticated {
		t.Errorf("List() with a revoked token: error = %v, want Unauthenticated", err)
	}
	// VouchFor rejects missing or malformed names, machine roles, a customer without a user, and a
	// token together with an account.
	for _, id := range []auth.Identity{
		{},
		{Role: auth.Operator},
		{Role: auth.Operator, Name: "a b"},
		{Role: auth.Operator, Name: "a;account=b"},
		{Role: auth.Detector, Name: "fnm"},
		{Role: auth.Member, Name: "n1"},
		{Role: auth.Customer, Name: "uni-a"},
		{Role: auth.Operator, Name: "alice", Token: "t", Account: "a"},
	} {
		if _, err := auth.VouchFor(id); err == nil {
			t.Errorf("VouchFor(%v) succeeded, want an error", id)
		}
	}
}

// TestRevokeSignInsStoresRevocation checks, through a follower, that a user's sign-ins can be
// revoked and that an invalid name is rejected.
func TestRevokeSignInsStoresRevocation(t *testing.T) {
	l := newLab(t, "n1", "n2")
	l.loadSample()
	desk := pb.NewDeskServiceClient(l.dial("n2", auth.Admin, "root"))
	r, err := desk.RevokeSignIns(t.Context(), &pb.RevokeSignInsRequest{RequestId: "a", Reason: "left", Name: "alice"})
	if err != nil || l.fake.State().SignInsRevoked("operator/alice;account=x") == 0 || r.GetText() == "" {
		t.Errorf("RevokeSignIns(alice) = %v, %v; want a text and a stored revocation", r, err)
	}
	_, err = desk.RevokeSignIns(t.Context(), &pb.RevokeSignInsRequest{RequestId: "b", Reason: "left", Name: "a b"})
	if f := apierror.FieldViolations(err); len(f) != 1 || f[0].GetField() != "name" {
		t.Errorf("RevokeSignIns(\"a b\") error = %v, want one violation of name", err)
	}
}

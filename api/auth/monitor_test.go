package auth_test

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"testing"

	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"

	"github.com/tidegate/tidegate/api/auth"
)

// TestLeaderRejectsForwardedRevokedCertificate checks that the leader rejects a call with a revoked
// certificate, even if it is forwarded by a node that does not yet know of the revocation.
func TestLeaderRejectsForwardedRevokedCertificate(t *testing.T) {
	ca := mustCA(t)
	from := func(cfg *tls.Config) context.Context {
		state := tls.ConnectionState{VerifiedChains: [][]*x509.Certificate{{cfg.Certificates[0].Leaf}}}
		return peer.NewContext(t.Context(), &peer.Peer{AuthInfo: credentials.TLSInfo{State: state}})
	}
	// Both certificates are dave's, and the leader knows that the first is revoked.
	stolen, renewed := from(clientOf(t, ca, auth.Operator, "dave")), from(clientOf(t, ca, auth.Operator, "dave"))
	leader := auth.Authenticator{Cluster: "lab", Rights: auth.Table(), Revoked: func(c auth.Certificate) bool {
		return c.Identity == "operator/dave" && c.Serial == auth.PeerCertificate(stolen).Serial
	}}
	for ctx, accepted := range map[context.Context]bool{stolen: false, renewed: true} {
		// The member n2 forwards dave's call, with the details of his certificate in the metadata.
		md, _ := metadata.FromOutgoingContext(auth.Forward(ctx, auth.Caller{Identity: auth.Identity{Role: auth.Operator, Name: "dave"}}))
		forwarded := metadata.NewIncomingContext(from(clientOf(t, ca, auth.Member, "n2", "127.0.0.1")), md)
		if _, err := leader.Authorize(forwarded, "/tidegate.v1.MitigationService/Start"); (err == nil) != accepted {
			t.Errorf("Authorize() error = %v, want accepted = %t", err, accepted)
		}
	}
}

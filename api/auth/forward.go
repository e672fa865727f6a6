package auth

import (
	"context"
	"fmt"
	"strings"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"

	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// These are the gRPC metadata keys of a forwarded call.
const (
	// OnBehalfOf holds the identity of the original caller, as role/name. It is accepted only from
	// members.
	OnBehalfOf = "tidegate-on-behalf-of"
	// Hop marks a call that has been forwarded once and must not be forwarded again.
	Hop = "tidegate-hop"
	// Consistency holds the consistency level that a read requires. It is copied to a forwarded
	// call.
	Consistency = "tidegate-consistency"
)

// Authenticator identifies the Caller of a gRPC call and checks its role against the role table.
type Authenticator struct {
	// Cluster is the cluster name that certificates and tokens must contain.
	Cluster string
	// Rights is the role table.
	Rights Rights
	// Tokens looks up bearer tokens. If it is nil, all tokens are rejected.
	Tokens TokenBook
	// Belongs reports whether the named node is still a member of the cluster. If it is nil, the
	// check is skipped.
	Belongs func(name string) bool
	// Now returns the time against which token expiry is checked. It defaults to time.Now.
	Now func() time.Time
	// Revoked reports whether a certificate is on the revocation list. If it is nil, the check is
	// skipped.
	Revoked func(Certificate) bool
}

// Authorize authenticates the caller in ctx and checks that it may call fullMethod. Errors are gRPC
// statuses. The code is Unauthenticated if the credentials are missing, invalid or revoked. It is
// PermissionDenied if the role may not call the method, or if the call has forwarding metadata that
// is malformed or does not come from a member.
func (a *Authenticator) Authorize(ctx context.Context, fullMethod string) (Caller, error) {
	id, perSecond, err := a.authenticatePeer(ctx)
	// A removed node may still call WantedRoutes, and nothing else. That is how its BGP speaker
	// learns that it must withdraw all routes.
	needsMembership := id.Role == Member && fullMethod != pb.MemberService_WantedRoutes_FullMethodName
	checkMembership := needsMembership && a.Belongs != nil
	if err == nil && checkMembership && !a.Belongs(id.Name) {
		err = fmt.Errorf("cannot authenticate the caller: %w: %s is not a member of the cluster, or was removed", ErrIdentity, id.Name)
	}
	if err != nil {
		return Caller{}, status.Error(codes.Unauthenticated, err.Error())
	}
	caller, err := effectiveCaller(ctx, id)
	if err != nil {
		return Caller{Identity: id}, err
	}
	if a.isRevoked(ctx, caller) {
		return caller, status.Errorf(codes.Unauthenticated, "%s: %s; ask an admin for a new one", caller.Identity, ErrRevoked)
	}
	caller.PerSecond = perSecond
	if caller.Via != "" && caller.Token != "" {
		if caller.PerSecond, err = a.revalidateToken(caller.Identity); err != nil {
			return Caller{Identity: id}, status.Error(codes.Unauthenticated, err.Error())
		}
	}
	if !a.Rights.Allows(fullMethod, caller.Role) {
		return caller, status.Error(codes.PermissionDenied, permissionDeniedText(caller, fullMethod, a.Rights.Holders(fullMethod)))
	}
	return caller, nil
}

// authenticatePeer returns the identity of the direct peer of a call. The identity comes from
// in-process credentials (Vouched), from the connection's verified certificate, or from a bearer
// token. For a token it also returns the rate limit in calls per second.
func (a *Authenticator) authenticatePeer(ctx context.Context) (Identity, int, error) {
	p, ok := peer.FromContext(ctx)
	if !ok {
		return Identity{}, 0, fmt.Errorf("cannot authenticate the caller: %w: no connection", ErrIdentity)
	}
	if v, ok := p.AuthInfo.(Vouched); ok && v.id != (Identity{}) {
		if v.id.Token == "" {
			return v.id, 0, nil
		}
		perSecond, err := a.revalidateToken(v.id)
		return v.id, perSecond, err
	}
	on, ok := p.AuthInfo.(Connection)
	if !ok {
		on.TLSInfo, ok = p.AuthInfo.(credentials.TLSInfo)
	}
	info := on.TLSInfo
	if !ok {
		return Identity{}, 0, fmt.Errorf("cannot authenticate the caller: %w: the connection is not TLS", ErrIdentity)
	}
	// Trust only VerifiedChains, because PeerCertificates holds unverified data from the client.
	if len(info.State.VerifiedChains) == 0 || len(info.State.VerifiedChains[0]) == 0 {
		if !info.State.HandshakeComplete {
			return Identity{}, 0, fmt.Errorf("cannot authenticate the caller: %w: the connection is not TLS", ErrIdentity)
		}
		id, perSecond, err := a.authenticateToken(ctx)
		if err == nil {
			Known(on.Conn, func() string { return a.identityIfValid(id) })
		}
		return id, perSecond, err
	}
	if len(metadata.ValueFromIncomingContext(ctx, Authorization)) > 0 {
		return Identity{}, 0, fmt.Errorf("cannot authenticate the caller: %w: both a certificate and a token were presented; "+
			"use only one", ErrIdentity)
	}
	id, err := FromCertificate(info.State.VerifiedChains[0][0], a.Cluster)
	return id, 0, err
}

// CertificateEnds returns the expiry time of the certificate that authenticated the caller in ctx,
// or the zero time if the connection has no client certificate. It returns false if the caller did
// not authenticate on this connection, because a member forwarded the call or the call uses
// in-process credentials (Vouched).
func CertificateEnds(ctx context.Context) (time.Time, bool) {
	p, ok := peer.FromContext(ctx)
	if c, caller := CallerFrom(ctx); !ok || !caller || c.Via != "" {
		return time.Time{}, false
	}
	switch info := p.AuthInfo.(type) {
	case Connection:
		return chainsExpiry(info.State.VerifiedChains), true
	case credentials.TLSInfo:
		return chainsExpiry(info.State.VerifiedChains), true
	}
	return time.Time{}, false
}

// effectiveCaller returns the Caller of a call whose direct peer has the identity id. If a member
// forwarded the call, the result holds the original caller's identity.
func effectiveCaller(ctx context.Context, id Identity) (Caller, error) {
	behalf := metadata.ValueFromIncomingContext(ctx, OnBehalfOf)
	hop := metadata.ValueFromIncomingContext(ctx, Hop)
	if len(behalf) == 0 && len(hop) == 0 {
		return Caller{Identity: id}, nil
	}
	if id.Role != Member {
		return Caller{}, status.Errorf(codes.PermissionDenied, "%s may not act on behalf of another caller: only members forward calls", id)
	}
	if len(behalf) != 1 || len(hop) != 1 || hop[0] != "1" {
		return Caller{}, status.Errorf(codes.PermissionDenied, "a forwarded call needs exactly one %s header, and a %s header with the value 1", OnBehalfOf, Hop)
	}
	who, err := ParseIdentity(behalf[0])
	if err != nil {
		return Caller{}, status.Error(codes.PermissionDenied, err.Error())
	}
	if who.Role == Member {
		return Caller{}, status.Errorf(codes.PermissionDenied, "a member may not forward a call on behalf of another member (%s)", who)
	}
	return Caller{Identity: who, Via: id.Name}, nil
}

// Forward returns an outgoing context for forwarding the current call to another node on behalf of
// c.
func Forward(ctx context.Context, c Caller) context.Context {
	md := metadata.Pairs(OnBehalfOf, c.String(), Hop, "1")
	if cert := PeerCertificate(ctx); cert.Serial != "" {
		md.Set(serialKey, cert.Serial)
	}
	if want := metadata.ValueFromIncomingContext(ctx, Consistency); len(want) > 0 {
		md.Set(Consistency, want...)
	}
	return metadata.NewOutgoingContext(ctx, md)
}

func permissionDeniedText(c Caller, method string, holders []Role) string {
	if len(holders) == 0 {
		return fmt.Sprintf("%s may not call %s: no role is allowed to call it", c.Identity, method)
	}
	var names []string
	for _, r := range holders {
		names = append(names, string(r))
	}
	return fmt.Sprintf("%s may not call %s: it requires a certificate of role %s", c.Identity, method, strings.Join(names, " or "))
}

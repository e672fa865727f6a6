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

// The metadata of a forwarded call.
const (
	// OnBehalfOf names whom a member calls for, as role/name. It is believed from members only.
	OnBehalfOf = "tidegate-on-behalf-of"
	// Hop marks a call that was forwarded once; it is never forwarded again.
	Hop = "tidegate-hop"
	// Consistency says what a read must have seen; it goes along with a forwarded call.
	Consistency = "tidegate-consistency"
)

// Authenticator turns the peer of a call into a Caller and asks the role table.
type Authenticator struct {
	// Cluster that certificates must name.
	Cluster string
	// Rights is the role table.
	Rights Rights
	// Tokens knows bearer tokens; nil: there are none.
	Tokens TokenBook
	// Belongs reports whether a member's certificate of that name is one of a member still; nil: every one is.
	Belongs func(name string) bool
	// Now is the wall clock, by which tokens end; nil: time.Now.
	Now func() time.Time
	// Revoked reports whether a certificate is on the revocation list; nil: none is.
	Revoked func(Certificate) bool
}

// Authorize returns who makes the call to the method, if it may. Errors are gRPC statuses: Unauthenticated when
// nobody can be told from the certificate, PermissionDenied when the role may not call the method, or when somebody
// who is not a member speaks for another.
func (a *Authenticator) Authorize(ctx context.Context, fullMethod string) (Caller, error) {
	id, perSecond, err := a.peer(ctx)
	// A removed node may still call WantedRoutes, and nothing else. That is how its BGP speaker
	// learns that it must withdraw all routes.
	needsMembership := id.Role == Member && fullMethod != pb.MemberService_WantedRoutes_FullMethodName
	checkMembership := needsMembership && a.Belongs != nil
	if err == nil && checkMembership && !a.Belongs(id.Name) {
		err = fmt.Errorf("cannot tell who is calling: %w: %s is no member of the cluster, or is none any more", ErrIdentity, id.Name)
	}
	if err != nil {
		return Caller{}, status.Error(codes.Unauthenticated, err.Error())
	}
	caller, err := effective(ctx, id)
	if err != nil {
		return Caller{Identity: id}, err
	}
	if a.revoked(ctx, caller) {
		return caller, status.Errorf(codes.Unauthenticated, "%s: %s; ask an admin for a new one", caller.Identity, ErrRevoked)
	}
	if caller.PerSecond = perSecond; caller.Via != "" && caller.Token != "" {
		if caller.PerSecond, err = a.stillGood(caller.Identity); err != nil {
			return Caller{Identity: id}, status.Error(codes.Unauthenticated, err.Error())
		}
	}
	if !a.Rights.Allows(fullMethod, caller.Role) {
		return caller, status.Error(codes.PermissionDenied, denied(caller, fullMethod, a.Rights.Holders(fullMethod)))
	}
	return caller, nil
}

// peer reads the identity from the verified certificate of the connection, or else from a bearer token, or takes that of a
// Vouched. Of a token it returns its calls per second too.
func (a *Authenticator) peer(ctx context.Context) (Identity, int, error) {
	p, ok := peer.FromContext(ctx)
	if !ok {
		return Identity{}, 0, fmt.Errorf("cannot tell who is calling: %w: no connection", ErrIdentity)
	}
	if v, ok := p.AuthInfo.(Vouched); ok && v.id != (Identity{}) {
		if v.id.Token == "" {
			return v.id, 0, nil
		}
		perSecond, err := a.stillGood(v.id)
		return v.id, perSecond, err
	}
	on, ok := p.AuthInfo.(Connection)
	if !ok {
		on.TLSInfo, ok = p.AuthInfo.(credentials.TLSInfo)
	}
	info := on.TLSInfo
	if !ok {
		return Identity{}, 0, fmt.Errorf("cannot tell who is calling: %w: the connection is not TLS", ErrIdentity)
	}
	// Only a chain that was verified counts: PeerCertificates alone are whatever the client sent.
	if len(info.State.VerifiedChains) == 0 || len(info.State.VerifiedChains[0]) == 0 {
		if !info.State.HandshakeComplete {
			return Identity{}, 0, fmt.Errorf("cannot tell who is calling: %w: the connection is not TLS", ErrIdentity)
		}
		id, perSecond, err := a.byToken(ctx)
		if err == nil {
			Known(on.Conn, func() string { return a.stillKnown(id) })
		}
		return id, perSecond, err
	}
	if len(metadata.ValueFromIncomingContext(ctx, Authorization)) > 0 {
		return Identity{}, 0, fmt.Errorf("cannot tell who is calling: %w: there are a certificate and a token; show one of them", ErrIdentity)
	}
	id, err := FromCertificate(info.State.VerifiedChains[0][0], a.Cluster)
	return id, 0, err
}

// CertificateEnds returns when the certificate ends by which the caller of ctx is known; zero: none is. It is false for a caller who
// proved nothing on this connection: somebody whom a member or this process speaks for.
func CertificateEnds(ctx context.Context) (time.Time, bool) {
	p, ok := peer.FromContext(ctx)
	if c, caller := CallerFrom(ctx); !ok || !caller || c.Via != "" {
		return time.Time{}, false
	}
	switch info := p.AuthInfo.(type) {
	case Connection:
		return endOf(info.State.VerifiedChains), true
	case credentials.TLSInfo:
		return endOf(info.State.VerifiedChains), true
	}
	return time.Time{}, false
}

// effective replaces a member's identity by the one it calls for.
func effective(ctx context.Context, id Identity) (Caller, error) {
	behalf := metadata.ValueFromIncomingContext(ctx, OnBehalfOf)
	hop := metadata.ValueFromIncomingContext(ctx, Hop)
	if len(behalf) == 0 && len(hop) == 0 {
		return Caller{Identity: id}, nil
	}
	if id.Role != Member {
		return Caller{}, status.Errorf(codes.PermissionDenied, "%s may not speak for another: only members forward calls", id)
	}
	if len(behalf) != 1 || len(hop) != 1 || hop[0] != "1" {
		return Caller{}, status.Errorf(codes.PermissionDenied, "a forwarded call needs exactly one %s and %s: 1", OnBehalfOf, Hop)
	}
	who, err := ParseIdentity(behalf[0])
	if err != nil {
		return Caller{}, status.Error(codes.PermissionDenied, err.Error())
	}
	if who.Role == Member {
		return Caller{}, status.Errorf(codes.PermissionDenied, "a member calls for itself, not for %s", who)
	}
	return Caller{Identity: who, Via: id.Name}, nil
}

// Forward returns a context for the same call to another node, on behalf of c.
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

func denied(c Caller, method string, holders []Role) string {
	if len(holders) == 0 {
		return fmt.Sprintf("%s may not call %s: no role may", c.Identity, method)
	}
	var names []string
	for _, r := range holders {
		names = append(names, string(r))
	}
	return fmt.Sprintf("%s may not call %s: it takes a certificate of role %s", c.Identity, method, strings.Join(names, " or "))
}

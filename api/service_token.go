package api

import (
	"context"
	"encoding/hex"
	"errors"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidegate/tidegate/api/apierror"
	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/api/internal/convert"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/record"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

type tokenService struct {
	pb.UnimplementedTokenServiceServer
	*Server
}

// credentialStore looks up tokens and revoked certificates in the node's current replicated state.
type credentialStore struct{ View }

// Token implements auth.TokenBook.
func (b credentialStore) Token(name string) (record.Token, bool) { return b.State().Token(name) }

// CreateToken registers a new token. The request contains only the token's SHA-256 hash.
func (s *tokenService) CreateToken(ctx context.Context, req *pb.CreateTokenRequest) (*pb.CreateTokenResponse, error) {
	v := &convert.Violations{}
	r := &decide.CreateTokenRequest{Lifetime: v.ParseDuration("lifetime", req.GetLifetime(), true), Token: record.Token{
		Name: req.GetName(), Role: req.GetRole(), Customer: inventory.CustomerID(req.GetCustomer()), Source: req.GetSource(), PerSecond: int(req.GetPerSecond()),
		Person: req.GetPerson(),
	}}
	hash, err := hex.DecodeString(req.GetHash())
	if err != nil || len(hash) != len(r.Token.Hash) {
		v.Add("hash", "it is not 64 hexadecimal digits", "send the SHA-256 of the token, never the token")
	} else {
		r.Token.Hash = [32]byte(hash)
	}
	out, err := s.submitRequest(ctx, v, req, r)
	if err != nil {
		return nil, err
	}
	return &pb.CreateTokenResponse{Token: s.tokenProtoByName(req.GetName()), Write: writeInfo(out)}, nil
}

// tokenProtoByName returns the API form of the named token, or nil if there is no such token.
func (s *tokenService) tokenProtoByName(name string) *pb.Token {
	t, ok := s.ctrl.State().Token(name)
	if !ok {
		return nil
	}
	return s.tokenProto(&t)
}

// tokenProto converts a token. It omits the hash, which clients do not need.
func (s *tokenService) tokenProto(t *record.Token) *pb.Token {
	state := "good"
	switch {
	case !t.Revoked.IsZero():
		state = "revoked"
	case !t.Good(s.deps.Now()):
		state = "expired"
	}
	return &pb.Token{
		Name: t.Name, Role: t.Role, Customer: string(t.Customer), Source: t.Source, PerSecond: uint32(t.PerSecond), Principal: string(t.Principal()),
		By: string(t.By), Reason: t.Reason, Created: convert.TimeProto(t.Created), Expires: convert.TimeProto(t.Expires), Revoked: convert.TimeProto(t.Revoked),
		RevokedBy: string(t.RevokedBy), State: state, Person: t.Person,
	}
}

// ListTokens returns all stored tokens, including the expired and revoked ones that are still
// retained.
func (s *tokenService) ListTokens(context.Context, *pb.ListTokensRequest) (*pb.ListTokensResponse, error) {
	st := s.ctrl.State()
	out := &pb.ListTokensResponse{Read: s.readInfo(st)}
	for t := range st.Tokens() {
		out.Tokens = append(out.Tokens, s.tokenProto(&t))
	}
	return out, nil
}

// RevokeToken revokes a token.
func (s *tokenService) RevokeToken(ctx context.Context, req *pb.RevokeTokenRequest) (*pb.RevokeTokenResponse, error) {
	v := &convert.Violations{}
	if err := auth.CheckName(req.GetName()); err != nil {
		v.Add("name", err.Error(), "specify the token's name")
	}
	out, err := s.submitRequest(ctx, v, req, &decide.RevokeTokenRequest{Name: req.GetName()})
	if err != nil {
		return nil, err
	}
	return &pb.RevokeTokenResponse{Token: s.tokenProtoByName(req.GetName()), Write: writeInfo(out), Text: out.Decision.Verdict.Reason.Text}, nil
}

// errTokenEnded is the cancellation cause of a stream whose token has expired or was revoked.
var errTokenEnded = errors.New("the token has expired or was revoked")

// Links creates sign-in links for this node's web UI.
type Links interface {
	// Link returns a sign-in URL for the identity id, and the time at which the URL expires. The
	// argument cert is the certificate with which id authenticated, or zero if it used a token.
	Link(id auth.Identity, cert auth.Certificate) (url string, expires time.Time)
}

type deskService struct {
	pb.UnimplementedDeskServiceServer
	*Server
}

// CreateLink returns a link that signs the caller in to this node's web UI. The link is stored only
// in this node's memory, so the call is not forwarded.
func (s *deskService) CreateLink(ctx context.Context, _ *pb.CreateLinkRequest) (*pb.CreateLinkResponse, error) {
	c, err := authenticatedCaller(ctx)
	if err != nil {
		return nil, err
	}
	if s.deps.Links == nil {
		return nil, apierror.WithReason(codes.FailedPrecondition, apierror.ReasonNoDesk,
			"this node serves no web UI: add a desk section to its config file, or use another node").Err()
	}
	if _, ok := auth.CertificateEnds(ctx); !ok {
		// Without this check, a signed-in user could stay signed in for ever by creating new links.
		return nil, apierror.WithReason(codes.FailedPrecondition, apierror.ReasonNoProof,
			"a sign-in link requires a certificate or token that is presented directly to this node: connect to the node itself").Err()
	}
	url, expires := s.deps.Links.Link(c.Identity, auth.PeerCertificate(ctx))
	return &pb.CreateLinkResponse{Url: url, Expires: timestamppb.New(expires)}, nil
}

// RevokeSignIns ends a user's web UI sessions on all nodes.
func (s *deskService) RevokeSignIns(ctx context.Context, req *pb.RevokeSignInsRequest) (*pb.RevokeSignInsResponse, error) {
	out, err := s.submitRequest(ctx, &convert.Violations{}, req, &decide.RevokeSignInsRequest{Name: req.GetName()})
	if err != nil {
		return nil, err
	}
	return &pb.RevokeSignInsResponse{Write: writeInfo(out), Text: out.Decision.Verdict.Reason.Text}, nil
}

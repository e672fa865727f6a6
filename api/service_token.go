package api

import (
	"context"
	"encoding/hex"
	"errors"

	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/api/internal/convert"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/inventory"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

type tokenService struct {
	pb.UnimplementedTokenServiceServer
	*Server
}

// credentialStore looks up tokens and revoked certificates in the node's current replicated state.
type credentialStore struct{ View }

// Token implements auth.TokenBook.
func (b credentialStore) Token(name string) (policy.Token, bool) { return b.State().Token(name) }

// CreateToken registers a new token. The request contains only the token's SHA-256 hash.
func (s *tokenService) CreateToken(ctx context.Context, req *pb.CreateTokenRequest) (*pb.CreateTokenResponse, error) {
	const method = pb.TokenService_CreateToken_FullMethodName
	return runOnLeader(ctx, s.Server, method, req, func(ctx context.Context) (*pb.CreateTokenResponse, error) {
		v := &convert.Violations{}
		cmd, err := newCommand(ctx, v, req)
		if err != nil {
			return nil, err
		}
		r := &decide.CreateTokenRequest{Lifetime: v.ParseDuration("lifetime", req.GetLifetime(), true), Token: policy.Token{
			Name: req.GetName(), Role: req.GetRole(), Customer: inventory.CustomerID(req.GetCustomer()), Source: req.GetSource(), PerSecond: int(req.GetPerSecond()),
			Person: req.GetPerson(),
		}}
		hash, err := hex.DecodeString(req.GetHash())
		if err != nil || len(hash) != len(r.Token.Hash) {
			v.Add("hash", "it is not 64 hexadecimal digits", "send the SHA-256 of the token, never the token")
		} else {
			r.Token.Hash = [32]byte(hash)
		}
		if err := v.Err(); err != nil {
			return nil, err
		}
		cmd.Request = r
		out, err := s.ctrl.Write(ctx, cmd)
		if err != nil {
			return nil, err
		}
		if err := refusalError(out.Decision); err != nil {
			return nil, err
		}
		return &pb.CreateTokenResponse{Token: s.tokenProtoByName(req.GetName()), Write: writeInfo(out)}, nil
	})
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
func (s *tokenService) tokenProto(t *policy.Token) *pb.Token {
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
	return runOrForward(ctx, s.Server, pb.TokenService_RevokeToken_FullMethodName, req, func(ctx context.Context) (*pb.RevokeTokenResponse, error) {
		v := &convert.Violations{}
		cmd, err := newCommand(ctx, v, req)
		if err != nil {
			return nil, err
		}
		if err := auth.CheckName(req.GetName()); err != nil {
			v.Add("name", err.Error(), "specify the token's name")
		}
		if err := v.Err(); err != nil {
			return nil, err
		}
		cmd.Request = &decide.RevokeTokenRequest{Name: req.GetName()}
		out, err := s.ctrl.Write(ctx, cmd)
		if err != nil {
			return nil, err
		}
		if err := refusalError(out.Decision); err != nil {
			return nil, err
		}
		return &pb.RevokeTokenResponse{Token: s.tokenProtoByName(req.GetName()), Write: writeInfo(out), Text: out.Decision.Verdict.Reason.Text}, nil
	})
}

// errTokenEnded is the cancellation cause of a stream whose token has expired or was revoked.
var errTokenEnded = errors.New("the token has expired or was revoked")

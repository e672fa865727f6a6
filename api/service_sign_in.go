package api

import (
	"context"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/api/internal/convert"
	"github.com/tidegate/tidegate/policy/decide"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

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
		return nil, WithReason(codes.FailedPrecondition, ReasonNoDesk,
			"this node serves no web UI: add a desk section to its config file, or use another node").Err()
	}
	if _, ok := auth.CertificateEnds(ctx); !ok {
		// Without this check, a signed-in user could stay signed in for ever by creating new links.
		return nil, WithReason(codes.FailedPrecondition, ReasonNoProof,
			"a sign-in link requires a certificate or token that is presented directly to this node: connect to the node itself").Err()
	}
	url, expires := s.deps.Links.Link(c.Identity, auth.PeerCertificate(ctx))
	return &pb.CreateLinkResponse{Url: url, Expires: timestamppb.New(expires)}, nil
}

// RevokeSignIns ends a user's web UI sessions on all nodes.
func (s *deskService) RevokeSignIns(ctx context.Context, req *pb.RevokeSignInsRequest) (*pb.RevokeSignInsResponse, error) {
	return runOrForward(ctx, s.Server, pb.DeskService_RevokeSignIns_FullMethodName, req, func(ctx context.Context) (*pb.RevokeSignInsResponse, error) {
		out, err := s.submitRequest(ctx, &convert.Violations{}, req, &decide.RevokeSignInsRequest{Name: req.GetName()})
		if err != nil {
			return nil, err
		}
		return &pb.RevokeSignInsResponse{Write: writeInfo(out), Text: out.Decision.Verdict.Reason.Text}, nil
	})
}

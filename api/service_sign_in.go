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

// Links makes links that sign somebody in to the pages of this node.
type Links interface {
	// Link returns one for whoever was authenticated as id, by cert; zero: by a token.
	Link(id auth.Identity, cert auth.Certificate) (url string, expires time.Time)
}

type deskService struct {
	pb.UnimplementedDeskServiceServer
	*Server
}

// CreateLink makes a link for the caller. It leads to this node, whose memory knows it, so another one cannot answer.
func (s *deskService) CreateLink(ctx context.Context, _ *pb.CreateLinkRequest) (*pb.CreateLinkResponse, error) {
	c, err := caller(ctx)
	if err != nil {
		return nil, err
	}
	if s.deps.Links == nil {
		return nil, WithReason(codes.FailedPrecondition, ReasonNoDesk, "this node serves no web UI: add a desk section to its config file, or ask another node").Err()
	}
	if _, ok := auth.CertificateEnds(ctx); !ok { // else somebody who is signed in could stay so for ever
		return nil, WithReason(codes.FailedPrecondition, ReasonNoProof, "a link is for whoever shows this node a certificate or a token: ask the node itself").Err()
	}
	url, expires := s.deps.Links.Link(c.Identity, auth.PeerCertificate(ctx))
	return &pb.CreateLinkResponse{Url: url, Expires: timestamppb.New(expires)}, nil
}

// RevokeSignIns signs somebody out on all nodes.
func (s *deskService) RevokeSignIns(ctx context.Context, req *pb.RevokeSignInsRequest) (*pb.RevokeSignInsResponse, error) {
	return onLeader(ctx, s.Server, pb.DeskService_RevokeSignIns_FullMethodName, req, func(ctx context.Context) (*pb.RevokeSignInsResponse, error) {
		out, err := s.carryOut(ctx, &convert.Violations{}, req, &decide.RevokeSignInsRequest{Name: req.GetName()})
		if err != nil {
			return nil, err
		}
		return &pb.RevokeSignInsResponse{Write: writeInfo(out), Text: out.Decision.Verdict.Reason.Text}, nil
	})
}

package api

import (
	"context"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// SharedSettings gives access to the settings that must be equal on all nodes.
type SharedSettings interface {
	// Own describes this node's settings.
	Own() *pb.GetSettingsResponse
	// Gaps describes how the settings of the members differ.
	Gaps() []*pb.Advice
	// Deliver sends the alerts of another node to one of this node's receivers.
	Deliver(ctx context.Context, req *pb.RelayAlertsRequest) error
}

// GetSettings describes this node's shared settings to another member.
func (s *memberService) GetSettings(context.Context, *pb.GetSettingsRequest) (*pb.GetSettingsResponse, error) {
	if s.deps.Settings == nil {
		return &pb.GetSettingsResponse{}, nil
	}
	return s.deps.Settings.Own(), nil
}

// RelayAlerts delivers alerts for a member that lacks a receiver or cannot reach it.
func (s *memberService) RelayAlerts(ctx context.Context, req *pb.RelayAlertsRequest) (*pb.RelayAlertsResponse, error) {
	if s.deps.Settings == nil {
		return nil, status.Error(codes.FailedPrecondition, "the node has no receivers")
	}
	if err := s.deps.Settings.Deliver(ctx, req); err != nil {
		return nil, status.Error(codes.FailedPrecondition, err.Error())
	}
	return &pb.RelayAlertsResponse{}, nil
}

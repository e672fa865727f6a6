package api

import (
	"context"
	"fmt"
	"strings"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"

	"github.com/tidegate/tidegate/api/apierror"
	"github.com/tidegate/tidegate/api/internal/convert"
	"github.com/tidegate/tidegate/controller"
	"github.com/tidegate/tidegate/internal/lib/format"
	"github.com/tidegate/tidegate/policy"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// callerLevel returns the highest cluster level whose fields the calling command line knows,
// according to its user agent. It returns LevelMax for forwarded calls and for other clients.
func callerLevel(ctx context.Context) policy.Level {
	if by, err := authenticatedCaller(ctx); err != nil || by.Via != "" {
		return policy.LevelMax
	}
	agent := strings.Join(metadata.ValueFromIncomingContext(ctx, "user-agent"), "")
	if strings.HasPrefix(agent, "tidegate ") { // The oldest command lines state no level.
		return policy.LevelFirst
	}
	var level policy.Level
	if _, err := fmt.Sscanf(agent, "tidegate/level%d", &level); err != nil {
		return policy.LevelMax
	}
	return level
}

// refuseOlderCLI returns an error if docs would replace a stored document with fields that the
// calling command line does not know. An apply replaces whole documents, so it would erase them.
func (s *inventoryService) refuseOlderCLI(ctx context.Context, docs []*pb.Document) error {
	st, level := s.ctrl.State(), callerLevel(ctx)
	if level >= st.Level() {
		return nil
	}
	// The leader does not learn the user agent of a forwarded call, so this node must check. If
	// its documents may be out of date, the command line tries another node.
	leader, leads, known := s.ctrl.Leader()
	if status := s.ctrl.Status(); !leads && (!status.CaughtUp || status.Behind != "") {
		// The interceptor would forward a NotLeaderError, and so bypass this check.
		unavailable, _ := apierror.StatusOf(&controller.NotLeaderError{Leader: leader, Known: known})
		return unavailable.Err()
	}
	replacements, _ := convert.DocumentsFromProto(docs) // The caller reports invalid documents.
	var newer []string
	for _, d := range replacements {
		if stored, ok := st.Document(d.Ref()); ok && policy.LevelOf(&policy.PutDocument{Document: stored}) > level {
			newer = append(newer, d.Ref().String())
		}
	}
	if len(newer) == 0 {
		return nil
	}
	const named = 5 // An import may replace thousands of documents.
	return apierror.WithReason(codes.FailedPrecondition, apierror.ReasonClientTooOld,
		"this command line is older than the cluster, and would erase settings of "+format.ListAtMost(newer, named)+
			" that it does not know; upgrade the command line").Err()
}

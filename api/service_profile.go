package api

import (
	"bytes"
	"cmp"
	"context"
	"io"
	"runtime"
	"runtime/pprof"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/tidegate/tidegate/api/apierror"
	"github.com/tidegate/tidegate/api/internal/convert"
	"github.com/tidegate/tidegate/internal/lib/sleep"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// cpuProfileTime is how long a CPU profile is recorded. It covers one step of the traffic curves, and
// is shorter than the default timeouts of the command line and the REST gateway.
const cpuProfileTime = 10 * time.Second

// GetProfile returns a profile of this node's process.
func (s *clusterService) GetProfile(ctx context.Context, req *pb.GetProfileRequest) (*pb.GetProfileResponse, error) {
	var profile bytes.Buffer
	var err error
	switch kind := cmp.Or(req.GetKind(), "heap"); kind {
	case "heap":
		runtime.GC() // A heap profile shows the state at the last collection.
		err = pprof.Lookup(kind).WriteTo(&profile, 0)
	case "goroutine":
		err = pprof.Lookup(kind).WriteTo(&profile, 0)
	case "cpu":
		err = recordCPUProfile(ctx, &profile)
	default:
		err = apierror.Malformed("kind", convert.Quote(kind)+" is not a kind of profile", "write heap, cpu or goroutine").Err()
	}
	if err != nil {
		return nil, err
	}
	return &pb.GetProfileResponse{Node: s.ctrl.Status().NodeID, Profile: profile.Bytes()}, nil
}

func recordCPUProfile(ctx context.Context, w io.Writer) error {
	if pprof.StartCPUProfile(w) != nil {
		return status.Errorf(codes.FailedPrecondition, "this node is already recording a CPU profile; try again in %v", cpuProfileTime)
	}
	defer pprof.StopCPUProfile()
	// The header tells the client that this node responds, so that it does not turn to another.
	if err := grpc.SendHeader(ctx, nil); err != nil {
		return err
	}
	return sleep.For(ctx, cpuProfileTime)
}

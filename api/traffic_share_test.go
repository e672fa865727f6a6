package api

import (
	"context"
	"log/slog"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/tidegate/tidegate/api/apitest"
	"github.com/tidegate/tidegate/controller"
	"github.com/tidegate/tidegate/integration/faketime"
)

// failingConn is a fake connection that fails every stream with a fixed status code, and counts the
// attempts.
type failingConn struct {
	grpc.ClientConnInterface
	code  codes.Code
	asked int
}

func (r *failingConn) NewStream(context.Context, *grpc.StreamDesc, string, ...grpc.CallOption) (grpc.ClientStream, error) {
	r.asked++
	return nil, status.Error(r.code, "no")
}

// TestShareTrafficBacksOffIfMemberDoesNotImplementIt checks that a member that does not implement
// ShareTraffic is not called again for a while, whereas an unreachable member is retried soon.
func TestShareTrafficBacksOffIfMemberDoesNotImplementIt(t *testing.T) {
	for _, row := range []struct {
		name  string
		code  codes.Code
		asked int // calls in nine minutes, at two per 10 s step
	}{
		{"an older one", codes.Unimplemented, 1},
		{"one that is gone", codes.Unavailable, 108},
	} {
		t.Run(row.name, func(t *testing.T) {
			faketime.Test(t, func(t *testing.T) {
				to := &failingConn{code: row.code}
				s, err := New(Config{Cluster: "lab"}, Deps{
					Controller: apitest.NewCluster(time.Now(), controller.Member{ID: "n1"}, controller.Member{ID: "n2"}).Node("n1"),
					Logger:     slog.New(slog.DiscardHandler), Dial: func(controller.Member) (grpc.ClientConnInterface, error) { return to, nil },
				})
				if err != nil {
					t.Fatal(err)
				}
				ctx, cancel := context.WithTimeout(t.Context(), 9*time.Minute+time.Second)
				defer cancel()
				s.runTrafficSharer(ctx)
				if to.asked != row.asked {
					t.Errorf("got %d ShareTraffic calls, want %d", to.asked, row.asked)
				}
			})
		})
	}
}

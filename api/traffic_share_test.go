package api

import (
	"context"
	"log/slog"
	"net/netip"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/tidegate/tidegate/controller"
	"github.com/tidegate/tidegate/internal/incident"
	"github.com/tidegate/tidegate/internal/testing/apitest"
	"github.com/tidegate/tidegate/internal/testing/faketime"
	"github.com/tidegate/tidegate/policy/attack"
	"github.com/tidegate/tidegate/policy/record"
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

// TestShareTrafficRetriesFailingMember checks that a member that fails a call gets the next update.
func TestShareTrafficRetriesFailingMember(t *testing.T) {
	for _, row := range []struct {
		name  string
		code  codes.Code
		asked int // calls in nine minutes, at two per 10 s step
	}{
		{"one that refuses", codes.PermissionDenied, 108},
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

// TestShareTrafficSendsChangeMadeDuringPause checks that an attack that starts in the pause after
// an update is sent when the pause ends, and does not wait for the end of the step.
func TestShareTrafficSendsChangeMadeDuringPause(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		to := &failingConn{code: codes.Unavailable}
		s, err := New(Config{Cluster: "lab"}, Deps{
			Controller: apitest.NewCluster(time.Now(), controller.Member{ID: "n1"}, controller.Member{ID: "n2"}).Node("n1"),
			Logger:     slog.New(slog.DiscardHandler), Dial: func(controller.Member) (grpc.ClientConnInterface, error) { return to, nil },
		})
		if err != nil {
			t.Fatal(err)
		}
		for id, delay := range map[string]time.Duration{"first": minShareInterval, "second": minShareInterval * 3 / 2} {
			signal := &attack.Signal{Source: "fnm", AttackID: id, Kind: attack.SignalStart, Targets: []netip.Prefix{netip.MustParsePrefix("203.0.113.1/32")}}
			time.AfterFunc(delay, func() {
				s.deps.Traffic.Add(s.ctrl.State(), signal, record.Verdict{Kind: record.Observed}, time.Now(), incident.Facts{})
			})
		}
		// The fake clock starts with a step, so no periodic update is due within half a step.
		ctx, cancel := context.WithTimeout(t.Context(), incident.Step/2)
		defer cancel()
		s.runTrafficSharer(ctx)
		if to.asked != 2 {
			t.Errorf("got %d ShareTraffic calls for two attacks, want 2", to.asked)
		}
	})
}

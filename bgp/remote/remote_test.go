package remote_test

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/testing/protocmp"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/remote"
	"github.com/tidegate/tidegate/bgp/wanted"
	speakerv1 "github.com/tidegate/tidegate/proto/tidegate/speaker/v1"
)

// fakeSpeaker reports a fixed status. Once it is drained, its routes disappear after withdrawnAfter
// calls of Report.
type fakeSpeaker struct {
	mu             sync.Mutex
	st             wanted.Status
	resumeErr      error // returned by Resume if not nil
	drainedReports int   // calls of Report while drained
	withdrawnAfter int   // calls that still report the routes
	panics         bool
}

func (f *fakeSpeaker) StayOut(o wanted.Out) (wanted.Out, bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.st.Out != nil {
		return *f.st.Out, true
	}
	f.st.Out = &o
	return o, false
}

func (f *fakeSpeaker) Resume() (wanted.Out, bool, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	o := f.st.Out
	if o == nil {
		return wanted.Out{}, false, nil
	}
	if f.resumeErr != nil {
		return *o, true, f.resumeErr
	}
	f.st.Out = nil
	return *o, true, nil
}

func (f *fakeSpeaker) Announced() []flowspec.Key {
	keys := make(map[flowspec.Key]bool)
	st := f.Report(wanted.AllRoutes())
	for i := range st.Sessions {
		for _, r := range st.Sessions[i].Routes {
			if r.Heard() {
				keys[r.Key] = true
			}
		}
	}
	return slices.Collect(maps.Keys(keys))
}

func (f *fakeSpeaker) Report(p wanted.Part) wanted.Status {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.panics {
		panic("no status")
	}
	st := f.st
	if st.Out != nil {
		f.drainedReports++
	}
	if st.Out != nil && f.drainedReports > f.withdrawnAfter {
		st.Sessions = nil
		for _, s := range f.st.Sessions {
			s.Routes = nil
			st.Sessions = append(st.Sessions, s)
		}
	}
	st.Sessions = slices.Clone(st.Sessions)
	for i := range st.Sessions {
		s := &st.Sessions[i]
		s.Routes, s.Heard = slices.Clone(s.Routes), 0
		for _, r := range s.Routes {
			if r.Heard() {
				s.Heard++
			}
		}
	}
	st.Narrow(p)
	return st
}

func key(t *testing.T, dst string) flowspec.Key {
	t.Helper()
	m, err := flowspec.NewMatch(flowspec.IPv4, flowspec.Destination(netip.MustParsePrefix(dst)))
	if err != nil {
		t.Fatal(err)
	}
	return m.Key()
}

// newAnnouncingSpeaker returns a speaker with four sessions. Routers may act on three of the five
// rules of edge1, on the blackhole of the stuck edge2, and on the upstream route of edge4. The
// session with edge3 is down.
func newAnnouncingSpeaker(t *testing.T) *fakeSpeaker {
	hole := wanted.RTBHKey(netip.MustParsePrefix("203.0.113.7/32"))
	since := time.Date(2026, 11, 24, 3, 0, 0, 0, time.UTC)
	return &fakeSpeaker{st: wanted.Status{
		Revision: 7, At: 10, LeaseUntil: 10 + wanted.Instant(time.Minute),
		Sessions: []wanted.SessionStatus{
			{
				Router: wanted.Router{Name: "edge1", Address: netip.MustParseAddr("192.0.2.1"), Carries: wanted.FlowSpec}, State: wanted.SessionEstablished, Wanted: 5,
				Routes: []wanted.RouteStatus{
					{Key: key(t, "203.0.113.0/25"), State: wanted.RouteSent, Since: since},
					{Key: key(t, "203.0.113.128/25"), State: wanted.RoutePaced},
					// Sent before with an earlier action.
					{Key: key(t, "198.51.100.0/25"), State: wanted.RouteQueued, Since: since},
					{Key: key(t, "198.51.100.128/25"), State: wanted.RouteRefused},
					{Key: key(t, "198.51.100.128/26"), State: wanted.RouteSuperseded, Since: since},
				},
			},
			{
				Router: wanted.Router{Name: "edge2", Address: netip.MustParseAddr("192.0.2.2"), Carries: wanted.RTBH}, State: wanted.SessionStuck, Wanted: 1,
				LastError: "the router has stopped reading", Routes: []wanted.RouteStatus{{Key: hole, State: wanted.RouteSending}},
			},
			{
				Router: wanted.Router{Name: "edge3", Address: netip.MustParseAddr("192.0.2.3"), Carries: wanted.FlowSpec}, State: wanted.SessionConnecting, Wanted: 1,
				Routes: []wanted.RouteStatus{{Key: key(t, "203.0.113.0/25"), State: wanted.RouteNoSession}},
			},
			{
				Router: wanted.Router{Name: "edge4", Address: netip.MustParseAddr("192.0.2.4"), Carries: wanted.Upstream}, State: wanted.SessionEstablished, Wanted: 1,
				Routes: []wanted.RouteStatus{{Key: wanted.UpstreamKey(netip.MustParsePrefix("203.0.113.7/32")), State: wanted.RouteSent, Since: since}},
			},
		},
	}}
}

// serve runs a server for s, and returns a client and the path of the socket.
func serve(t *testing.T, s remote.Speaker) (*remote.Client, string) {
	t.Helper()
	dir, err := os.MkdirTemp("", "speaker") //nolint:usetesting // t.TempDir is too long for a socket
	if err != nil {
		t.Fatal(err)
	}
	path := filepath.Join(dir, remote.SocketName)
	l, err := remote.Listen(path)
	if err != nil {
		t.Fatal(err)
	}
	srv := remote.New(remote.Config{Node: "n1", Others: func() []remote.Other { return []remote.Other{{Node: "n2", API: "192.0.2.12:7400"}} }}, s, nil, slog.New(slog.DiscardHandler))
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan error, 1)
	go func() { ended <- srv.Serve(ctx, l) }()
	t.Cleanup(func() {
		cancel()
		if err := <-ended; err != nil {
			t.Errorf("the server failed: %v", err)
		}
		if err := os.RemoveAll(dir); err != nil {
			t.Error(err)
		}
	})
	c, err := remote.Dial(t.Context(), path)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := c.Close(); err != nil {
			t.Error(err)
		}
	})
	return c, path
}

// TestWithdrawAllAndResume drains and resumes a speaker through its socket, and checks the
// responses. A second drain must keep the first reason, a failed Resume must return the speaker's
// error, and Resume must succeed on a speaker that is not drained.
func TestWithdrawAllAndResume(t *testing.T) {
	f := newAnnouncingSpeaker(t)
	// The routes remain for three reports, so the first response still counts them as announced and
	// the second request has to wait for their withdrawal.
	f.withdrawnAfter = 3
	c, path := serve(t, f)
	if info, err := os.Stat(path); err != nil || info.Mode().Perm() != 0o600 {
		t.Errorf("Stat(socket) = %v, %v; want mode 0600", info, err)
	}
	first, err := c.WithdrawAll(t.Context(), &speakerv1.WithdrawAllRequest{Reason: " wrong rule ", OnBehalfOf: "alice"})
	if err != nil {
		t.Fatal(err)
	}
	want := &speakerv1.WithdrawAllResponse{
		Withdrawn: []string{"dst 198.51.100.0/25", "dst 198.51.100.128/26", "dst 203.0.113.0/25", "dst 203.0.113.7/32 (blackhole)", "dst 203.0.113.7/32 (upstream)"},
		Speaker: &speakerv1.Speaker{
			Node: "n1", Pid: uint32(os.Getpid()), Revision: 7, LeaseRemaining: durationpb.New(time.Minute), Others: []*speakerv1.Other{{Node: "n2", ApiAddress: "192.0.2.12:7400"}},
			Out: &speakerv1.Out{By: first.GetSpeaker().GetOut().GetBy(), Reason: "wrong rule"},
			Sessions: []*speakerv1.Session{
				{Router: "edge1", Address: "192.0.2.1", Carries: "flowspec", State: "established", Announced: 3, Wanted: 5},
				{
					Router: "edge2", Address: "192.0.2.2", Carries: "rtbh", State: "stuck", Announced: 1, Wanted: 1,
					Detail: "the router has stopped reading; unless it resumes reading, the session is reset and the router drops this node's routes",
				},
				{
					Router: "edge3", Address: "192.0.2.3", Carries: "flowspec", State: "connecting", Wanted: 1,
					Detail: "the session is down, so the router drops this node's routes, at the latest when its hold timer expires",
				},
				{Router: "edge4", Address: "192.0.2.4", Carries: "upstream", State: "established", Announced: 1, Wanted: 1},
			},
		},
	}
	if diff := cmp.Diff(want, first, protocmp.Transform()); diff != "" {
		t.Errorf("WithdrawAll response (-want +got):\n%s", diff)
	}
	if by := first.GetSpeaker().GetOut().GetBy(); !strings.HasSuffix(by, " (alice by sudo)") {
		t.Errorf("Out.By = %q, want suffix %q", by, " (alice by sudo)")
	}
	again, err := c.WithdrawAll(t.Context(), &speakerv1.WithdrawAllRequest{Reason: "again", Wait: durationpb.New(time.Minute)})
	if err != nil || !again.GetAlready() || !again.GetComplete() || again.GetSpeaker().GetOut().GetReason() != "wrong rule" {
		t.Errorf("second WithdrawAll with Wait = %v, %v; want Already, Complete and the first reason", again, err)
	}
	f.resumeErr = errors.New("cannot resume, so all routes stay withdrawn: disk on fire")
	if _, err := c.Resume(t.Context(), &speakerv1.ResumeRequest{}); status.Code(err) != codes.FailedPrecondition || !strings.Contains(err.Error(), "disk on fire") {
		t.Errorf("Resume with a failing disk = %v, want FailedPrecondition with the speaker's error", err)
	}
	f.resumeErr = nil
	r, err := c.Resume(t.Context(), &speakerv1.ResumeRequest{})
	if err != nil || r.GetEnded().GetReason() != "wrong rule" || r.GetSpeaker().GetOut() != nil {
		t.Errorf("Resume = %v, %v; want the first request as Ended, and a speaker that is not drained", r, err)
	}
	if r, err := c.Resume(t.Context(), &speakerv1.ResumeRequest{}); err != nil || r.GetEnded() != nil {
		t.Errorf("Resume when not drained = %v, %v; want no Ended and no error", r, err)
	}
	st, err := c.Status(t.Context(), &speakerv1.StatusRequest{})
	if err != nil || st.GetSpeaker().GetSessions()[0].GetAnnounced() != 3 {
		t.Errorf("Status after Resume = %v, %v; want 3 announced routes in the first session", st, err)
	}
}

// TestStatusReportsDrainRequest checks that Status returns the drain request, both when it is
// intact and when its file could not be read.
func TestStatusReportsDrainRequest(t *testing.T) {
	f := newAnnouncingSpeaker(t)
	at := time.Date(2026, 11, 24, 3, 0, 0, 0, time.UTC)
	for _, c := range []struct {
		in   *wanted.Out
		want *speakerv1.Out
	}{
		{&wanted.Out{Reason: "unknown", Trouble: "cannot read it"}, &speakerv1.Out{Reason: "unknown", Trouble: "cannot read it"}},
		{&wanted.Out{Since: at, By: "root", Reason: "x"}, &speakerv1.Out{Since: timestamppb.New(at), By: "root", Reason: "x"}},
	} {
		f.st.Out = c.in
		cl, _ := serve(t, f)
		st, err := cl.Status(t.Context(), &speakerv1.StatusRequest{})
		if err != nil {
			t.Fatal(err)
		}
		if diff := cmp.Diff(c.want, st.GetSpeaker().GetOut(), protocmp.Transform()); diff != "" {
			t.Errorf("drain request (-want +got):\n%s", diff)
		}
	}
}

// TestWithdrawAllRejectsInvalidRequests checks that an invalid request fails with InvalidArgument
// and does not drain the speaker.
func TestWithdrawAllRejectsInvalidRequests(t *testing.T) {
	f := newAnnouncingSpeaker(t)
	c, _ := serve(t, f)
	for _, row := range []struct {
		name string
		req  *speakerv1.WithdrawAllRequest
		want string
	}{
		{"no reason", &speakerv1.WithdrawAllRequest{Reason: "  "}, "reason: required; state why"},
		{"a long one", &speakerv1.WithdrawAllRequest{Reason: strings.Repeat("é", remote.MaxReason+1)}, "1001 characters"},
		{"two lines", &speakerv1.WithdrawAllRequest{Reason: "a\nb"}, "must not contain line breaks"},
		{"an escape", &speakerv1.WithdrawAllRequest{Reason: "x", OnBehalfOf: "\x1b[2J"}, "on_behalf_of"},
		{"a negative wait", &speakerv1.WithdrawAllRequest{Reason: "x", Wait: durationpb.New(-1)}, "wait"},
		{"an endless wait", &speakerv1.WithdrawAllRequest{Reason: "x", Wait: durationpb.New(time.Hour)}, "wait"},
	} {
		t.Run(row.name, func(t *testing.T) {
			_, err := c.WithdrawAll(t.Context(), row.req)
			if status.Code(err) != codes.InvalidArgument || !strings.Contains(err.Error(), row.want) {
				t.Errorf("WithdrawAll = %v, want InvalidArgument with %q", err, row.want)
			}
		})
	}
	if f.st.Out != nil {
		t.Errorf("drain request after the invalid calls = %+v, want none", f.st.Out)
	}
}

// TestServerRecoversFromHandlerPanic checks that a panic fails only the call that caused it, and
// that later calls succeed.
func TestServerRecoversFromHandlerPanic(t *testing.T) {
	f := newAnnouncingSpeaker(t)
	f.panics = true
	c, _ := serve(t, f)
	if _, err := c.Status(t.Context(), &speakerv1.StatusRequest{}); status.Code(err) != codes.Internal {
		t.Errorf("Status with a panicking speaker = %v, want code Internal", err)
	}
	f.mu.Lock()
	f.panics = false
	f.mu.Unlock()
	if _, err := c.Status(t.Context(), &speakerv1.StatusRequest{}); err != nil {
		t.Error(err)
	}
}

// TestDialAndListenReportUnusableSocketPath checks the errors of Dial and Listen for each kind of
// file at the path, and that Listen does not replace a regular file.
func TestDialAndListenReportUnusableSocketPath(t *testing.T) {
	dir, err := os.MkdirTemp("", "speaker") //nolint:usetesting // t.TempDir is too long for a socket
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(dir) }) //nolint:errcheck // it is a temporary one
	at := func(name string) string { return filepath.Join(dir, name) }
	if err := os.WriteFile(at("file"), []byte("precious"), 0o600); err != nil {
		t.Fatal(err)
	}
	left, err := net.ListenUnix("unix", &net.UnixAddr{Name: at("left"), Net: "unix"})
	if err != nil {
		t.Fatal(err)
	}
	left.SetUnlinkOnClose(false)
	left.Close()
	_, used := serve(t, newAnnouncingSpeaker(t))

	for _, c := range []struct {
		name, path string
		// The expected errors. For listen, os.ErrInvalid stands for any error.
		dial, listen error
	}{
		{"nothing", at("nothing"), remote.ErrNoSocket, nil},
		{"the parent is a regular file", at("file/socket"), remote.ErrNoSocket, os.ErrInvalid},
		{"a file", at("file"), remote.ErrNoSpeaker, remote.ErrNoSpeaker},
		{"a stale socket", at("left"), remote.ErrNobody, nil},
		{"a socket in use", used, nil, remote.ErrInUse},
		{"a path too long", at(strings.Repeat("x", remote.MaxPath)), remote.ErrNoSocket, os.ErrInvalid},
	} {
		t.Run(c.name, func(t *testing.T) {
			cl, err := remote.Dial(t.Context(), c.path)
			if !errors.Is(err, c.dial) || (err == nil) != (c.dial == nil) {
				t.Errorf("Dial(%q) = %v, want %v", c.path, err, c.dial)
			}
			if err == nil {
				cl.Close()
			}
			l, err := remote.Listen(c.path)
			switch {
			case c.listen == nil && err != nil, c.listen != nil && err == nil:
				t.Errorf("Listen(%q) = %v, want %v", c.path, err, c.listen)
			case c.listen != nil && !errors.Is(c.listen, os.ErrInvalid) && !errors.Is(err, c.listen):
				t.Errorf("Listen(%q) = %v, want %v", c.path, err, c.listen)
			}
			if err == nil {
				l.Close()
			}
		})
	}
	if b, err := os.ReadFile(at("file")); err != nil || string(b) != "precious" {
		t.Errorf("regular file after Listen = %q, %v; want its content unchanged", b, err)
	}
}

package remote

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/tidegate/tidegate/bgp/wanted"
	speakerv1 "github.com/tidegate/tidegate/proto/tidegate/speaker/v1"
)

// Announcer is what a Feed feeds. It is package bgp's Speaker.
type Announcer interface {
	// Set makes w all that is announced, and keeps it.
	Set(ctx context.Context, w wanted.Set) error
	// Report says what is announced, to whom, with the routes of p.
	Report(p wanted.Part) wanted.Status
	// Out is the request to stay out that is in force.
	Out() (wanted.Out, bool)
	// Convictions are the rules that it quarantined by itself and that its Set does not name yet.
	OwnQuarantined() []wanted.Withheld
}

// FeedDeps is what a Feed works with. All but Metrics are mandatory.
type FeedDeps struct {
	Announcer Announcer
	Log       *slog.Logger
	Version   string
	// Elapsed reads the boot clock, Now the wall clock, and BootID names the boot: see Keep.
	Elapsed func() wanted.Instant
	Now     func() time.Time
	BootID  string
	// Keep writes the last set to the disk, so that it outlasts a crash of this process. It is called with at most one
	// set at a time, the newest, some time after it was told, and must not use data after it returns.
	Keep func(data []byte) error
	// Metrics returns the speaker's metrics, each family marshalled.
	Metrics func() ([][]byte, error)
	// Shutdown ends the process in order.
	Shutdown func()
}

// Feed takes sets from a controller in another process.
type Feed struct {
	speakerv1.UnimplementedFeedServiceServer
	deps     FeedDeps
	instance string
	dirty    chan struct{}

	summarising, listing chan struct{} // held while a report is made: without routes or of given ones, and a list of them

	saved savedSet // of Run's goroutine

	mu   sync.Mutex // guards held, and the order of sets
	held *hashedSet // the set in force; nil before the first

	asked atomic.Pointer[time.Time] // when a controller asked last how things stand
}

// orphanedAfter is how long no controller has asked when the speaker has none: one that runs asks four times a second.
const orphanedAfter = 5 * time.Second

// Orphaned reports whether no controller feeds the speaker any more.
func (f *Feed) Orphaned() bool {
	return time.Since(*f.asked.Load()) >= orphanedAfter
}

// NewFeed makes an inert Feed; Run keeps its sets, and a Server answers for it.
func NewFeed(deps FeedDeps) *Feed {
	f := &Feed{deps: deps, instance: rand.Text(), dirty: make(chan struct{}, 1), summarising: make(chan struct{}, 1), listing: make(chan struct{}, 1)}
	f.noteAsked() // whoever started the speaker is about to ask
	return f
}

func (f *Feed) noteAsked() {
	now := time.Now()
	f.asked.Store(&now)
}

// controllerAwaited is how long a restored speaker defers End-of-RIB for its controller. Meanwhile routers keep the rules that were
// announced and not saved, and also those that are over.
const controllerAwaited = wanted.Instant(1500 * time.Millisecond)

// Restore announces what Keep has kept, as far as its time is not over. It is for the start, before anything runs, so that
// sessions open with all rules loaded. Data that is damaged is an error, and nothing is announced then: the controller
// tells anew.
func (f *Feed) Restore(ctx context.Context, data []byte) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	h, err := f.decodeKept(data)
	if err == nil {
		set := h.set
		set.IncompleteUntil = f.deps.Elapsed() + controllerAwaited
		err = f.deps.Announcer.Set(ctx, set)
	}
	if err != nil {
		return fmt.Errorf("cannot use what the last process announced: %w", err)
	}
	f.held = h
	f.deps.Log.Info("announcing again what the last process announced", "revision", h.set.Revision, "routes", len(h.set.Routes),
		"lease", time.Duration(h.set.LeaseUntil-f.deps.Elapsed()))
	return nil
}

// decodeKept is the inverse of encodeKept. Within one boot the boot clock tells what time it is. Over boots only the wall clock does,
// which may be wrong: time never counts as less than none, so a lifetime never becomes longer than it was.
func (f *Feed) decodeKept(data []byte) (*hashedSet, error) {
	var k speakerv1.Kept
	if err := proto.Unmarshal(data, &k); err != nil {
		return nil, fmt.Errorf("%w: %w", errWire, err)
	}
	a := &assembly{}
	a.add(&speakerv1.ReplaceRequest{Head: k.GetHead(), Frame: k.GetFrame(), Routes: k.GetRoutes(), Count: uint64(len(k.GetRoutes())), KeptOff: k.GetKeptOff()})
	h, err := a.done()
	if err != nil || k.GetBootId() == f.deps.BootID {
		return h, err
	}
	passed := max(0, f.deps.Now().UnixNano()-k.GetWall())
	now := f.deps.Elapsed()
	move := func(at wanted.Instant) wanted.Instant {
		left := max(0, int64(at)-k.GetElapsed())
		return now + wanted.Instant(max(0, left-passed))
	}
	w := h.set
	w.LeaseUntil = move(w.LeaseUntil)
	w.Routes = make([]*wanted.Route, len(h.set.Routes))
	for i, r := range h.set.Routes {
		moved := *r
		moved.NotAfter = move(r.NotAfter)
		w.Routes[i] = &moved
	}
	return newHashedSet(&w), nil
}

// savedSet is the file that was saved last, and its parts. Protobuf messages that follow each other are read as one, so a part is encoded
// only once.
type savedSet struct {
	file      []byte
	frameHash [sha256.Size]byte
	frame     []byte
	routes    []*wanted.Route
	parts     [][]byte // beside routes
}

// follow takes these routes in place of the last ones, and encodes those that are new.
func (s *savedSet) follow(routes []*wanted.Route) error {
	hunks, _ := wanted.Diff(s.routes, routes, math.MaxInt)
	parts, at := make([][]byte, 0, len(routes)), 0
	for _, h := range hunks {
		parts, at = append(parts, s.parts[at:h.Before.From]...), h.Before.To
		for _, r := range routes[h.After.From:h.After.To] {
			part, err := proto.Marshal(&speakerv1.Kept{Routes: []*speakerv1.Route{packRoute(r)}})
			if err != nil {
				return err
			}
			parts = append(parts, part)
		}
	}
	s.routes, s.parts = routes, append(parts, s.parts[at:]...)
	return nil
}

// encodeKept is the file with h. It is good until the next call.
func (f *Feed) encodeKept(h *hashedSet) (_ []byte, err error) {
	s := &f.saved
	if s.frame == nil || s.frameHash != h.frame {
		s.frameHash = h.frame
		if s.frame, err = proto.Marshal(&speakerv1.Kept{Frame: packFrame(&h.set)}); err != nil {
			s.frame = nil
			return nil, err
		}
	}
	s.file, err = proto.MarshalOptions{}.MarshalAppend(s.file[:0], &speakerv1.Kept{
		Head: h.head(), KeptOff: each(h.set.Withheld, packWithheld), BootId: f.deps.BootID, Elapsed: int64(f.deps.Elapsed()), Wall: f.deps.Now().UnixNano(),
	})
	if err != nil {
		return nil, err
	}
	if err := s.follow(h.set.Routes); err != nil {
		return nil, err
	}
	s.file = append(s.file, s.frame...)
	for _, part := range s.parts {
		s.file = append(s.file, part...)
	}
	return s.file, nil
}

const (
	// keepShare is how many times as long as the last set took to be written the next one waits, so that the disk and the processor
	// remain free. A crash within that time brings a slightly older set back, which the controller replaces as soon as it sees
	// the new process; if all speakers crash at once, routers have until then the rules of before that time.
	keepShare = 9
	// keepPerRoute is how much longer it waits for each route, since the whole file is written each time.
	keepPerRoute = 20 * time.Microsecond
	// keepWithin is the longest wait.
	keepWithin = time.Second
)

// Run keeps sets until ctx ends.
func (f *Feed) Run(ctx context.Context) error {
	for {
		select {
		case <-ctx.Done():
			f.keep() // the last word
			return nil
		case <-f.dirty:
		}
		began := f.deps.Elapsed()
		f.keep()
		t := time.NewTimer(min(keepWithin, keepShare*time.Duration(f.deps.Elapsed()-began)+keepPerRoute*time.Duration(len(f.saved.routes))))
		select {
		case <-ctx.Done():
			t.Stop()
		case <-t.C:
		}
	}
}

func (f *Feed) keep() {
	f.mu.Lock()
	h := f.held
	f.mu.Unlock()
	if h == nil {
		return
	}
	data, err := f.encodeKept(h)
	if err == nil {
		err = f.deps.Keep(data)
	}
	if err != nil {
		f.deps.Log.Error("cannot save what is announced: after a crash the speaker would announce nothing until the controller answers", "err", err)
	}
}

// take makes h the set in force. It runs under mu.
func (f *Feed) take(ctx context.Context, h *hashedSet) error {
	if err := f.deps.Announcer.Set(ctx, h.set); err != nil {
		return status.Error(codes.FailedPrecondition, err.Error())
	}
	f.held = h
	select {
	case f.dirty <- struct{}{}:
	default:
	}
	return nil
}

// Replace is part of speakerv1.FeedServiceServer.
func (f *Feed) Replace(s grpc.ClientStreamingServer[speakerv1.ReplaceRequest, speakerv1.ReplaceResponse]) error {
	a := &assembly{}
	for {
		m, err := s.Recv()
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			return err
		}
		a.add(m)
	}
	h, err := a.done()
	if err != nil {
		return status.Error(codes.InvalidArgument, err.Error())
	}
	f.mu.Lock()
	err = f.take(s.Context(), h)
	f.mu.Unlock()
	if err != nil {
		return err
	}
	return s.SendAndClose(&speakerv1.ReplaceResponse{})
}

// Change is part of speakerv1.FeedServiceServer.
func (f *Feed) Change(s grpc.BidiStreamingServer[speakerv1.ChangeRequest, speakerv1.ChangeResponse]) error {
	for {
		req, err := s.Recv()
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}
		out := &speakerv1.ChangeResponse{}
		switch err := f.change(s.Context(), req); {
		case errors.Is(err, errBase):
			out.OtherBase = true
		case err != nil:
			out.Refused = status.Convert(err).Message()
		}
		if err := s.Send(out); err != nil {
			return err
		}
	}
}

func (f *Feed) change(ctx context.Context, req *speakerv1.ChangeRequest) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.held == nil {
		return errBase
	}
	h, err := f.held.apply(req)
	if err != nil {
		return err
	}
	return f.take(ctx, h)
}

// Standing is part of speakerv1.FeedServiceServer.
func (f *Feed) Standing(context.Context, *speakerv1.StandingRequest) (*speakerv1.StandingResponse, error) {
	f.noteAsked()
	out := &speakerv1.StandingResponse{Version: f.deps.Version, Instance: f.instance, Convictions: each(f.deps.Announcer.OwnQuarantined(), packWithheld), Understands: understands()}
	f.mu.Lock()
	if f.held != nil {
		out.Revision, out.Digest = f.held.set.Revision, f.held.digest
	}
	f.mu.Unlock()
	if o, is := f.deps.Announcer.Out(); is {
		b, err := packOut(&o)
		if err != nil {
			return nil, err
		}
		out.Out = b
	}
	return out, nil
}

// Report is part of speakerv1.FeedServiceServer. It makes one summary and one list at a time, and none for a caller that has given up: on a
// busy machine they would pile up, and keep the rules waiting.
func (f *Feed) Report(ctx context.Context, req *speakerv1.ReportRequest) (*speakerv1.ReportResponse, error) {
	part, turn := unpackPart(req.GetPart()), f.listing
	if part.Most == 0 || len(part.Keys) > 0 {
		turn = f.summarising
	}
	select {
	case turn <- struct{}{}:
		defer func() { <-turn }()
	case <-ctx.Done():
	}
	if err := ctx.Err(); err != nil {
		return nil, status.FromContextError(err).Err()
	}
	st := f.deps.Announcer.Report(part)
	b, err := packStatus(&st)
	return &speakerv1.ReportResponse{Status: b}, err
}

// Metrics is part of speakerv1.FeedServiceServer.
func (f *Feed) Metrics(context.Context, *speakerv1.MetricsRequest) (*speakerv1.MetricsResponse, error) {
	b, err := f.deps.Metrics()
	return &speakerv1.MetricsResponse{Families: b}, err
}

// Shutdown is part of speakerv1.FeedServiceServer.
func (f *Feed) Shutdown(ctx context.Context, req *speakerv1.ShutdownRequest) (*speakerv1.ShutdownResponse, error) {
	if req.GetIfOrphaned() && !f.Orphaned() {
		return nil, status.Error(codes.FailedPrecondition, "its controller runs")
	}
	f.deps.Log.InfoContext(ctx, "this speaker is told to end")
	f.deps.Shutdown()
	return &speakerv1.ShutdownResponse{}, nil
}

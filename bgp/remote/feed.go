package remote

import (
	"context"
	"crypto/rand"
	"errors"
	"io"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/tidegate/tidegate/bgp/wanted"
	speakerv1 "github.com/tidegate/tidegate/proto/tidegate/speaker/v1"
)

// Announcer is the speaker to which a Feed passes its sets. bgp.Speaker implements it, and Store
// and Narrowed wrap it.
type Announcer interface {
	// Set replaces the desired state with w. The Announcer retains w, so the caller must not modify
	// it.
	Set(ctx context.Context, w wanted.Set) error
	// Report returns the status of the sessions, and of the routes that p selects.
	Report(p wanted.Part) wanted.Status
	// Out returns the active drain request, or false if there is none.
	Out() (wanted.Out, bool)
	// OwnQuarantined returns the rules that the speaker has quarantined itself and that its Set
	// does not withhold yet.
	OwnQuarantined() []wanted.Withheld
}

// FeedDeps holds the dependencies of a Feed.
type FeedDeps struct {
	Announcer Announcer
	Log       *slog.Logger
	Version   string
	// Revision, if not nil, returns the revision of the advertised routes. It may differ from that
	// of the controller's last set if the routes were restored from disk, or if Narrowed has
	// removed routes that the cluster has withdrawn since.
	Revision func() uint64
	// Metrics returns the speaker's metrics, with each metric family marshalled separately.
	Metrics func() ([][]byte, error)
	// Shutdown starts an orderly shutdown of the speaker's process.
	Shutdown func()
}

// Feed is the gRPC service through which a speaker receives sets from a controller in another
// process. Proxy is its client.
type Feed struct {
	speakerv1.UnimplementedFeedServiceServer
	deps     FeedDeps
	instance string
	fed      chan struct{} // closed when the first set is accepted

	// summarySlot and listSlot each allow one report at a time. summarySlot is for reports without
	// routes or for specific keys, and listSlot is for reports that list a range of routes.
	summarySlot, listSlot chan struct{}

	mu      sync.Mutex // guards current and serialises sets
	current *hashedSet // last accepted set; nil before the first

	lastPolledAt atomic.Pointer[time.Time] // when a controller last called Standing
}

// orphanedAfter is the time without a poll after which the speaker is considered to have no
// controller. A running controller polls four times a second.
const orphanedAfter = 5 * time.Second

// Orphaned reports whether the speaker has lost its controller, which means that no controller has
// polled it for five seconds.
func (f *Feed) Orphaned() bool {
	return time.Since(*f.lastPolledAt.Load()) >= orphanedAfter
}

// NewFeed returns a Feed. Pass it to New, so that the Server serves it.
func NewFeed(deps FeedDeps) *Feed {
	f := &Feed{deps: deps, instance: rand.Text(), fed: make(chan struct{}), summarySlot: make(chan struct{}, 1), listSlot: make(chan struct{}, 1)}
	f.recordPoll() // The process that started the speaker is about to poll it.
	return f
}

func (f *Feed) recordPoll() {
	now := time.Now()
	f.lastPolledAt.Store(&now)
}

// Fed returns a channel that is closed once the first set from a controller has been accepted.
func (f *Feed) Fed() <-chan struct{} { return f.fed }

// applySet passes the set of h to the Announcer and, on success, records h as the current set. The
// caller must hold mu.
func (f *Feed) applySet(ctx context.Context, h *hashedSet) error {
	if err := f.deps.Announcer.Set(ctx, h.set); err != nil {
		return status.Error(codes.FailedPrecondition, err.Error())
	}
	if f.current == nil {
		close(f.fed)
	}
	f.current = h
	return nil
}

// Replace implements speakerv1.FeedServiceServer. It receives a whole set in several messages,
// verifies its digest and applies it.
func (f *Feed) Replace(s grpc.ClientStreamingServer[speakerv1.ReplaceRequest, speakerv1.ReplaceResponse]) error {
	a := &setAssembler{}
	for {
		m, err := s.Recv()
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			return err
		}
		a.addMessage(m)
	}
	h, err := a.finish()
	if err != nil {
		return status.Error(codes.InvalidArgument, err.Error())
	}
	f.mu.Lock()
	err = f.applySet(s.Context(), h)
	f.mu.Unlock()
	if err != nil {
		return err
	}
	return s.SendAndClose(&speakerv1.ReplaceResponse{})
}

// Change implements speakerv1.FeedServiceServer. It applies each incremental change on the stream
// to the current set, and responds to each one.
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
		switch err := f.applyChange(s.Context(), req); {
		case errors.Is(err, errBaseMismatch):
			out.OtherBase = true
		case err != nil:
			out.Refused = status.Convert(err).Message()
		}
		if err := s.Send(out); err != nil {
			return err
		}
	}
}

func (f *Feed) applyChange(ctx context.Context, req *speakerv1.ChangeRequest) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.current == nil {
		return errBaseMismatch
	}
	h, err := f.current.applyChange(req)
	if err != nil {
		return err
	}
	return f.applySet(ctx, h)
}

// Standing implements speakerv1.FeedServiceServer. It responds to the controller's periodic poll
// with the speaker's version, revision, digest, drain request and quarantined rules.
func (f *Feed) Standing(context.Context, *speakerv1.StandingRequest) (*speakerv1.StandingResponse, error) {
	f.recordPoll()
	out := &speakerv1.StandingResponse{Version: f.deps.Version, Instance: f.instance, Convictions: mapSlice(f.deps.Announcer.OwnQuarantined(), packWithheld), Understands: supportedExtensionFields()}
	f.mu.Lock()
	if f.current != nil {
		out.Revision, out.Digest = f.current.set.Revision, f.current.digest
	}
	f.mu.Unlock()
	if f.deps.Revision != nil {
		out.Revision = f.deps.Revision()
	}
	if o, is := f.deps.Announcer.Out(); is {
		b, err := packDrainRequest(&o)
		if err != nil {
			return nil, err
		}
		out.Out = b
	}
	return out, nil
}

// Report implements speakerv1.FeedServiceServer. It builds at most one summary and one route list
// at a time, and skips requests that were cancelled while waiting. On a busy machine, reports would
// otherwise pile up and delay the rules.
func (f *Feed) Report(ctx context.Context, req *speakerv1.ReportRequest) (*speakerv1.ReportResponse, error) {
	part, slot := unpackPart(req.GetPart()), f.listSlot
	if part.Most == 0 || len(part.Keys) > 0 {
		slot = f.summarySlot
	}
	select {
	case slot <- struct{}{}:
		defer func() { <-slot }()
	case <-ctx.Done():
	}
	if err := ctx.Err(); err != nil {
		return nil, status.FromContextError(err).Err()
	}
	st := f.deps.Announcer.Report(part)
	b, err := packStatus(&st)
	return &speakerv1.ReportResponse{Status: b}, err
}

// Metrics implements speakerv1.FeedServiceServer.
func (f *Feed) Metrics(context.Context, *speakerv1.MetricsRequest) (*speakerv1.MetricsResponse, error) {
	b, err := f.deps.Metrics()
	return &speakerv1.MetricsResponse{Families: b}, err
}

// Shutdown implements speakerv1.FeedServiceServer. If the request sets IfOrphaned, it fails while
// the speaker still has a controller.
func (f *Feed) Shutdown(ctx context.Context, req *speakerv1.ShutdownRequest) (*speakerv1.ShutdownResponse, error) {
	if req.GetIfOrphaned() && !f.Orphaned() {
		return nil, status.Error(codes.FailedPrecondition, "the speaker's controller is still running")
	}
	f.deps.Log.InfoContext(ctx, "speaker received a shutdown request")
	f.deps.Shutdown()
	return &speakerv1.ShutdownResponse{}, nil
}

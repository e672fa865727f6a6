package remote

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"

	"github.com/tidegate/tidegate/bgp/wanted"
	speakerv1 "github.com/tidegate/tidegate/proto/tidegate/speaker/v1"
)

// Proxy is the controller's client for a speaker that runs in another process. Set and Report are
// forwarded to the speaker. Run polls the speaker, and sends the whole set again if the speaker has
// restarted.
type Proxy struct {
	current func(revision uint64) bool
	path    string
	log     *slog.Logger
	conn    *grpc.ClientConn
	feed    speakerv1.FeedServiceClient

	// sendMu is held while a set or a change is sent to the speaker. It is acquired before mu.
	setting sync.Mutex
	// desired is the set that the speaker should announce, or nil before the first call of Set. It
	// is guarded by sendMu.
	last *hashedSet
	// sentDigest is the digest of the last set that the speaker accepted, or nil if that is
	// unknown. It is guarded by sendMu.
	told []byte
	// changeStream is the open Change stream, or nil if one has to be opened. It is guarded by
	// sendMu.
	changes *changes
	// desiredSnapshot mirrors desired, for readers that must not wait for sendMu.
	shown atomic.Pointer[hashedSet]

	mu  sync.Mutex // guards the fields below
	out *wanted.Out
	// lostReason describes why the last poll of the speaker failed. It is empty if that poll
	// succeeded.
	lost           string
	instance       string
	ownQuarantined []wanted.Withheld
}

const (
	setTimeout    = 10 * time.Second
	askTimeout    = 2 * time.Second
	standingEvery = 250 * time.Millisecond
	complainAfter = 2 * time.Second
	complainEvery = 10 * time.Second
)

// NewProxy returns a Proxy for the speaker at the socket path, which need not exist yet. current
// reports whether a revision is known to be the cluster's latest. Only such a set is sent again,
// because a restarted speaker may have withdrawn more routes than its controller knows about. If
// current is nil, every revision counts as the latest.
func NewProxy(path string, log *slog.Logger, current func(revision uint64) bool) (*Proxy, error) {
	conn, err := grpc.NewClient("passthrough:///speaker",
		// The socket is local to this machine.
		grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) { return dialSocket(ctx, path) }),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(maxMessage), grpc.MaxCallSendMsgSize(maxMessage)),
		grpc.WithConnectParams(grpc.ConnectParams{
			Backoff:           backoff.Config{BaseDelay: 20 * time.Millisecond, Multiplier: 1.6, Jitter: 0.2, MaxDelay: 500 * time.Millisecond},
			MinConnectTimeout: dialTimeout,
		}),
	)
	if err != nil {
		return nil, fmt.Errorf("cannot call the speaker at %q: %w", path, err)
	}
	if current == nil {
		current = func(uint64) bool { return true }
	}
	return &Proxy{current: current, path: path, log: log, conn: conn, feed: speakerv1.NewFeedServiceClient(conn), lost: "it has not been asked yet"}, nil
}

// Close closes the connection to the speaker.
func (p *Proxy) Close() error { return p.conn.Close() }

// Set makes w the speaker's desired state, sending only the changes if possible. If the speaker
// rejects w, the error includes the speaker's message. After a failure, Run sends the set again as
// soon as it can. The caller must not modify w afterwards.
func (p *Proxy) Set(ctx context.Context, w wanted.Set) error {
	if w.Revision == 0 {
		return errors.New("cannot set: the set has no revision")
	}
	ctx, cancel := context.WithTimeout(ctx, setTimeout)
	defer cancel()
	p.setting.Lock()
	defer p.setting.Unlock()
	var change *speakerv1.ChangeRequest
	repeated := p.last != nil && p.last.set.Revision == w.Revision
	if p.last == nil {
		// Sessions open with the first set, so query the supported fields first. If the speaker
		// does not respond in time, it gets the baseline fields now, and Run sends the rest later.
		st, _ := p.standing(ctx, grpc.WaitForReady(true))
		p.last = hashedSetWithout(&w, unknownTo(st.GetUnderstands()))
	} else {
		known := bytes.Equal(p.told, p.last.digest)
		if p.last, change = p.last.step(&w); !known {
			change = nil
		}
	}
	p.shown.Store(p.last)
	if change != nil {
		r, err := p.change(ctx, change)
		switch {
		case err != nil || r.GetOtherBase():
			// The speaker may have restarted, so fall back to sending the whole set.
		case r.GetRefused() != "":
			p.told = nil
			return fmt.Errorf("cannot set revision %d: %s", w.Revision, r.GetRefused())
		default:
			p.told = p.last.digest
			return nil
		}
	}
	if repeated && !p.current(w.Revision) {
		return nil // Run sends the set if its revision turns out to be the latest.
	}
	return p.replace(ctx)
}

// Ping waits until the speaker responds. Calling it before building a set prevents that set from
// going stale in the socket of a paused speaker.
func (p *Proxy) Ping(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, setTimeout)
	defer cancel()
	p.setting.Lock()
	defer p.setting.Unlock()
	// An empty change matches no base digest, so speakers of every version ignore it.
	_, err := p.change(ctx, &speakerv1.ChangeRequest{})
	return err
}

// changeStream is the gRPC stream that carries incremental changes to the speaker, with the
// function that cancels it.
type changes struct {
	grpc.BidiStreamingClient[speakerv1.ChangeRequest, speakerv1.ChangeResponse]
	end context.CancelFunc
}

// sendChange sends one incremental change and waits for the response. It opens the stream if
// necessary, and discards it after an error. The caller must hold sendMu.
func (p *Proxy) change(ctx context.Context, req *speakerv1.ChangeRequest) (*speakerv1.ChangeResponse, error) {
	if p.changes == nil {
		own, end := context.WithCancel(context.Background())
		s, err := p.feed.Change(own)
		if err != nil {
			end()
			return nil, err
		}
		p.changes = &changes{s, end}
	}
	defer context.AfterFunc(ctx, p.changes.end)()
	err := p.changes.Send(req)
	var r *speakerv1.ChangeResponse
	if err == nil {
		r, err = p.changes.Recv()
	}
	if err != nil {
		p.changes.end()
		p.changes = nil
	}
	return r, err
}

// sendFullSet sends the whole desired set to the speaker, and updates sentDigest. The caller must
// hold sendMu.
func (p *Proxy) replace(ctx context.Context) error {
	p.told = nil
	err := p.stream(ctx)
	if err != nil {
		return fmt.Errorf("cannot set revision %d: %w", p.last.set.Revision, err)
	}
	p.told = p.last.digest
	return nil
}

func (p *Proxy) stream(ctx context.Context) error {
	s, err := p.feed.Replace(ctx, grpc.WaitForReady(true))
	if err != nil {
		return err
	}
	for _, part := range p.last.parts() {
		if err := s.Send(part); err != nil {
			break // CloseAndRecv returns the actual error.
		}
	}
	_, err = s.CloseAndRecv()
	return err
}

// Run polls the speaker until ctx is done. If the speaker does not have the desired set, for
// example because it has restarted, Run sends the set again.
func (p *Proxy) Run(ctx context.Context) error {
	t := time.NewTicker(standingEvery)
	defer t.Stop()
	var c complaint
	for {
		err := p.look(ctx)
		if ctx.Err() != nil {
			return nil
		}
		if c.due(err, time.Now()) {
			p.log.Error("the speaker does not apply the set", "socket", p.path, "err", err)
		}
		select {
		case <-ctx.Done():
			return nil
		case <-t.C:
		}
	}
}

// failureLogThrottle limits the logging of a persistent failure. It suppresses the first
// logFailureAfter, which a process may need to start, and then allows one message per
// logFailureEvery.
type complaint struct{ since, last time.Time }

func (c *complaint) due(err error, now time.Time) bool {
	switch {
	case err == nil:
		*c = complaint{last: c.last}
		return false
	case c.since.IsZero():
		c.since = now
	}
	if now.Sub(c.since) < complainAfter || now.Sub(c.last) < complainEvery {
		return false
	}
	c.last = now
	return true
}

// syncSpeaker polls the speaker, and sends the whole desired set if the speaker's digest differs.
// It sends nothing if the speaker has a newer revision, or if the desired revision is not known to
// be the cluster's latest.
func (p *Proxy) look(ctx context.Context) error {
	st, err := p.standing(ctx)
	if err != nil {
		return err
	}
	p.setting.Lock()
	defer p.setting.Unlock()
	if p.last == nil {
		return nil
	}
	if unknown := unknownTo(st.GetUnderstands()); !maps.Equal(unknown, p.last.unknown) {
		// The speaker now runs a version that supports different fields.
		p.last = hashedSetWithout(&p.last.set, unknown)
		p.shown.Store(p.last)
	}
	if bytes.Equal(st.GetDigest(), p.last.digest) {
		return nil
	}
	// Poll again, because Set may have updated the speaker before sendMu was acquired.
	if st, err = p.standing(ctx); err != nil || bytes.Equal(st.GetDigest(), p.last.digest) {
		return err
	}
	if revision := p.last.set.Revision; st.GetRevision() > revision || !p.current(revision) {
		return nil
	}
	p.log.Info("sending all routes to the speaker again", "revision", p.last.set.Revision, "its_revision", st.GetRevision())
	ctx, cancel := context.WithTimeout(ctx, setTimeout)
	defer cancel()
	return p.replace(ctx)
}

// pollSpeaker calls the Standing RPC and returns its response. It caches the results for Out, Lost
// and OwnQuarantined.
func (p *Proxy) standing(ctx context.Context, opts ...grpc.CallOption) (*speakerv1.StandingResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	st, err := p.feed.Standing(ctx, &speakerv1.StandingRequest{}, opts...)
	var out *wanted.Out
	if err == nil {
		out, err = unpackOut(st.GetOut())
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if err != nil {
		p.lost = "the speaker's process does not answer: " + status.Convert(err).Message()
		return nil, err
	}
	if p.instance != "" && p.instance != st.GetInstance() {
		p.log.Warn("the speaker is another process than before", "version", st.GetVersion())
	}
	p.out = out
	p.lost = ""
	p.instance = st.GetInstance()
	p.ownQuarantined = each(st.GetConvictions(), withheld)
	return st, nil
}

// Report returns the speaker's status, with the routes that part selects. If the speaker does not
// respond, only the Lost field is set.
func (p *Proxy) Report(part wanted.Part) wanted.Status {
	timeout := askTimeout
	if p.Lost() != "" {
		// Fail fast, so that other nodes still get this node's response in time.
		timeout = standingEvery
	}
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	r, err := p.feed.Report(ctx, &speakerv1.ReportRequest{Part: packPart(part)})
	var st wanted.Status
	if err == nil {
		st, err = unpackStatus(r.GetStatus())
	}
	if err != nil {
		return wanted.Status{Lost: "the speaker's process does not answer: " + status.Convert(err).Message()}
	}
	st.Narrow(part)
	st.Waiting = p.shown.Load().waiting()
	return st
}

// Out returns the speaker's drain request as of the last successful poll, or false if there was
// none.
func (p *Proxy) Out() (wanted.Out, bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.out == nil {
		return wanted.Out{}, false
	}
	return *p.out, true
}

// OwnQuarantined returns the rules that the speaker had quarantined itself, as of the last
// successful poll.
func (p *Proxy) OwnQuarantined() []wanted.Withheld {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.ownQuarantined
}

// Lost returns the reason why the speaker did not respond to the last poll, or "" if it did
// respond.
func (p *Proxy) Lost() string {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.lost
}

// Metrics fetches the speaker's metrics, with each metric family marshalled separately.
func (p *Proxy) Metrics(ctx context.Context) ([][]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	r, err := p.feed.Metrics(ctx, &speakerv1.MetricsRequest{})
	return r.GetFamilies(), err
}

// Shutdown requests an orderly shutdown of the speaker's process, and returns once the speaker has
// received the request. If the speaker is still starting, Shutdown waits for it.
func (p *Proxy) Shutdown(ctx context.Context) error {
	_, err := p.feed.Shutdown(ctx, &speakerv1.ShutdownRequest{}, grpc.WaitForReady(true))
	return err
}

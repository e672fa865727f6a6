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
	isCurrent func(revision uint64) bool
	path      string
	log       *slog.Logger
	conn      *grpc.ClientConn
	feed      speakerv1.FeedServiceClient

	// sendMu is held while a set or a change is sent to the speaker. It is acquired before mu.
	sendMu sync.Mutex
	// The field desired holds the set that the speaker should announce, or nil before the first
	// call of Set. It is guarded by sendMu.
	desired *hashedSet
	// sentDigest is the digest of the last set that the speaker accepted, or nil if that is
	// unknown. It is guarded by sendMu.
	sentDigest []byte
	// changeStream is the open Change stream, or nil if one has to be opened. It is guarded by
	// sendMu.
	changeStream *changeStream
	// desiredSnapshot is a copy of the field desired, for readers that must not wait for sendMu.
	desiredSnapshot atomic.Pointer[hashedSet]

	mu    sync.Mutex // guards the fields below
	drain *wanted.Out
	// lostReason describes why the last poll of the speaker failed. It is empty if that poll
	// succeeded.
	lostReason     string
	instance       string
	ownQuarantined []wanted.Withheld
}

const (
	setTimeout      = 10 * time.Second
	queryTimeout    = 2 * time.Second
	pollInterval    = 250 * time.Millisecond
	logFailureAfter = 2 * time.Second
	logFailureEvery = 10 * time.Second
)

// NewProxy returns a Proxy for the speaker at the socket path, which need not exist yet. The
// callback current reports whether a revision is known to be the cluster's latest. The Proxy
// resends a set only if it is, because a restarted speaker may have withdrawn more routes than its
// controller knows about. If the callback is nil, every revision counts as the latest.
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
		return nil, fmt.Errorf("cannot connect to the speaker at %q: %w", path, err)
	}
	if current == nil {
		current = func(uint64) bool { return true }
	}
	return &Proxy{isCurrent: current, path: path, log: log, conn: conn, feed: speakerv1.NewFeedServiceClient(conn), lostReason: "the speaker has not been polled yet"}, nil
}

// Close closes the connection to the speaker.
func (p *Proxy) Close() error { return p.conn.Close() }

// Set makes w the speaker's desired state, sending only the changes if possible. If the speaker
// rejects w, the error includes the speaker's message. After a failure, Run sends the set again as
// soon as it can. The caller must not modify w afterwards.
func (p *Proxy) Set(ctx context.Context, w wanted.Set) error {
	if w.Revision == 0 {
		return errors.New("cannot set the desired routes: rule set has no revision")
	}
	ctx, cancel := context.WithTimeout(ctx, setTimeout)
	defer cancel()
	p.sendMu.Lock()
	defer p.sendMu.Unlock()
	var change *speakerv1.ChangeRequest
	repeated := p.desired != nil && p.desired.set.Revision == w.Revision
	if p.desired == nil {
		// Sessions open with the first set, so query the supported fields first. If the speaker
		// does not respond in time, it gets the baseline fields now, and Run sends the rest later.
		st, _ := p.pollSpeaker(ctx, grpc.WaitForReady(true))
		p.desired = newHashedSetWithout(&w, unsupportedFields(st.GetUnderstands()))
	} else {
		known := bytes.Equal(p.sentDigest, p.desired.digest)
		p.desired, change = p.desired.diffTo(&w)
		if !known {
			change = nil
		}
	}
	p.desiredSnapshot.Store(p.desired)
	if change != nil {
		r, err := p.sendChange(ctx, change)
		switch {
		case err != nil || r.GetOtherBase():
			// The speaker may have restarted, so fall back to sending the whole set.
		case r.GetRefused() != "":
			p.sentDigest = nil
			return fmt.Errorf("cannot set revision %d: %s", w.Revision, r.GetRefused())
		default:
			p.sentDigest = p.desired.digest
			return nil
		}
	}
	if repeated && !p.isCurrent(w.Revision) {
		return nil // Run sends the set if its revision turns out to be the latest.
	}
	return p.sendFullSet(ctx)
}

// Ping waits until the speaker responds. Call it before building a set: if the speaker's process is
// paused, the set would otherwise wait in the socket and be outdated when it is read.
func (p *Proxy) Ping(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, setTimeout)
	defer cancel()
	p.sendMu.Lock()
	defer p.sendMu.Unlock()
	// An empty change matches no base digest, so speakers of every version ignore it.
	_, err := p.sendChange(ctx, &speakerv1.ChangeRequest{})
	return err
}

// changeStream is the gRPC stream that carries incremental changes to the speaker, with the
// function that cancels it.
type changeStream struct {
	grpc.BidiStreamingClient[speakerv1.ChangeRequest, speakerv1.ChangeResponse]
	cancel context.CancelFunc
}

// sendChange sends one incremental change and waits for the response. It opens the stream if
// necessary, and discards it after an error. The caller must hold sendMu.
func (p *Proxy) sendChange(ctx context.Context, req *speakerv1.ChangeRequest) (*speakerv1.ChangeResponse, error) {
	if p.changeStream == nil {
		own, end := context.WithCancel(context.Background())
		s, err := p.feed.Change(own)
		if err != nil {
			end()
			return nil, err
		}
		p.changeStream = &changeStream{s, end}
	}
	defer context.AfterFunc(ctx, p.changeStream.cancel)()
	err := p.changeStream.Send(req)
	var r *speakerv1.ChangeResponse
	if err == nil {
		r, err = p.changeStream.Recv()
	}
	if err != nil {
		p.changeStream.cancel()
		p.changeStream = nil
	}
	return r, err
}

// sendFullSet sends the whole desired set to the speaker, and updates sentDigest. The caller must
// hold sendMu.
func (p *Proxy) sendFullSet(ctx context.Context) error {
	p.sentDigest = nil
	err := p.streamFullSet(ctx)
	if err != nil {
		return fmt.Errorf("cannot set revision %d: %w", p.desired.set.Revision, err)
	}
	p.sentDigest = p.desired.digest
	return nil
}

func (p *Proxy) streamFullSet(ctx context.Context) error {
	s, err := p.feed.Replace(ctx, grpc.WaitForReady(true))
	if err != nil {
		return err
	}
	for _, part := range p.desired.replaceRequests() {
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
	t := time.NewTicker(pollInterval)
	defer t.Stop()
	var c failureLogThrottle
	for {
		err := p.syncSpeaker(ctx)
		if ctx.Err() != nil {
			return nil
		}
		if c.shouldLog(err, time.Now()) {
			p.log.Error("cannot synchronise the rule set with the speaker", "socket", p.path, "err", err)
		}
		select {
		case <-ctx.Done():
			return nil
		case <-t.C:
		}
	}
}

// failureLogThrottle limits the logging of a persistent failure. It allows no message until the
// failure has lasted for logFailureAfter, since the speaker may still be starting. It then allows
// one message per logFailureEvery.
type failureLogThrottle struct{ since, last time.Time }

func (c *failureLogThrottle) shouldLog(err error, now time.Time) bool {
	switch {
	case err == nil:
		*c = failureLogThrottle{last: c.last}
		return false
	case c.since.IsZero():
		c.since = now
	}
	if now.Sub(c.since) < logFailureAfter || now.Sub(c.last) < logFailureEvery {
		return false
	}
	c.last = now
	return true
}

// syncSpeaker polls the speaker, and sends the whole desired set if the speaker's digest differs.
// It sends nothing if the speaker has a newer revision, or if the desired revision is not known to
// be the cluster's latest.
func (p *Proxy) syncSpeaker(ctx context.Context) error {
	st, err := p.pollSpeaker(ctx)
	if err != nil {
		return err
	}
	p.sendMu.Lock()
	defer p.sendMu.Unlock()
	if p.desired == nil {
		return nil
	}
	if unknown := unsupportedFields(st.GetUnderstands()); !maps.Equal(unknown, p.desired.unsupported) {
		// The speaker now runs a version that supports different fields.
		p.desired = newHashedSetWithout(&p.desired.set, unknown)
		p.desiredSnapshot.Store(p.desired)
	}
	if bytes.Equal(st.GetDigest(), p.desired.digest) {
		return nil
	}
	// Poll again, because Set may have updated the speaker before sendMu was acquired.
	if st, err = p.pollSpeaker(ctx); err != nil || bytes.Equal(st.GetDigest(), p.desired.digest) {
		return err
	}
	if revision := p.desired.set.Revision; st.GetRevision() > revision || !p.isCurrent(revision) {
		return nil
	}
	p.log.Info("sending all routes to the speaker again", "revision", p.desired.set.Revision, "its_revision", st.GetRevision())
	ctx, cancel := context.WithTimeout(ctx, setTimeout)
	defer cancel()
	return p.sendFullSet(ctx)
}

// pollSpeaker calls the Standing RPC and returns its response. It caches the results for Out, Lost
// and OwnQuarantined.
func (p *Proxy) pollSpeaker(ctx context.Context, opts ...grpc.CallOption) (*speakerv1.StandingResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()
	st, err := p.feed.Standing(ctx, &speakerv1.StandingRequest{}, opts...)
	var out *wanted.Out
	if err == nil {
		out, err = unpackDrainRequest(st.GetOut())
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if err != nil {
		p.lostReason = "the speaker's process does not respond: " + status.Convert(err).Message()
		return nil, err
	}
	if p.instance != "" && p.instance != st.GetInstance() {
		p.log.Warn("speaker process has restarted", "version", st.GetVersion())
	}
	p.drain = out
	p.lostReason = ""
	p.instance = st.GetInstance()
	p.ownQuarantined = mapSlice(st.GetConvictions(), unpackWithheld)
	return st, nil
}

// Report returns the speaker's status, with the routes that part selects. If the speaker does not
// respond, only the Lost field is set.
func (p *Proxy) Report(part wanted.Part) wanted.Status {
	timeout := queryTimeout
	if p.Lost() != "" {
		// Fail fast, so that other nodes still get this node's response in time.
		timeout = pollInterval
	}
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	r, err := p.feed.Report(ctx, &speakerv1.ReportRequest{Part: packPart(part)})
	var st wanted.Status
	if err == nil {
		st, err = unpackStatus(r.GetStatus())
	}
	if err != nil {
		return wanted.Status{Lost: "the speaker's process does not respond: " + status.Convert(err).Message()}
	}
	st.Narrow(part)
	st.Waiting = p.desiredSnapshot.Load().unsupportedFieldsInUse()
	return st
}

// Out returns the speaker's drain request as of the last successful poll, or false if there was
// none.
func (p *Proxy) Out() (wanted.Out, bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.drain == nil {
		return wanted.Out{}, false
	}
	return *p.drain, true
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
	return p.lostReason
}

// Metrics fetches the speaker's metrics, with each metric family marshalled separately.
func (p *Proxy) Metrics(ctx context.Context) ([][]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, queryTimeout)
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

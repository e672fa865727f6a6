package remote

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"runtime/debug"
	"slices"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/bgp/wanted"
	speakerv1 "github.com/tidegate/tidegate/proto/tidegate/speaker/v1"
)

// Speaker is the BGP speaker that a Server controls. bgp.Speaker implements it.
type Speaker interface {
	// StayOut drains the speaker: it withdraws all routes and announces none until Resume is
	// called. It does not wait for any router.
	StayOut(o wanted.Out) (inForce wanted.Out, already bool)
	// Resume ends the drain, and returns the request that it ended.
	Resume() (ended wanted.Out, was bool, err error)
	// Announced returns the keys of the routes that at least one router may currently enforce,
	// without duplicates.
	Announced() []flowspec.Key
	// Report returns the status of the sessions, and of the routes that p selects.
	Report(p wanted.Part) wanted.Status
}

// Other holds the name and the API address of another node of the cluster.
type Other struct{ Node, API string }

// Config holds the fixed settings of a Server.
type Config struct {
	Node string
	// Others, if not nil, returns the other nodes, which continue to announce routes while this
	// node is drained.
	Others func() []Other
	// Unquarantine lifts the quarantine of a router, such as one whose messages have crashed the
	// speaker. The router is identified by its name or address. It returns a description of what
	// was recorded about the router, and whether there was such a record. It may be nil.
	Unquarantine func(router string) (known string, was bool, err error)
}

// Server serves the gRPC API on the speaker's socket.
type Server struct {
	speakerv1.UnimplementedSpeakerServiceServer
	cfg     Config
	speaker Speaker
	// feed is nil if the controller runs in the same process.
	feed *Feed
	log  *slog.Logger
}

// New returns a Server, which does nothing until Serve is called. feed must be nil if the
// controller runs in the same process.
func New(cfg Config, speaker Speaker, feed *Feed, log *slog.Logger) *Server {
	return &Server{cfg: cfg, speaker: speaker, feed: feed, log: log}
}

// maxWait is the longest time that a WithdrawAll request may wait for the withdrawals to complete.
const maxWait = 10 * time.Minute

// Serve handles calls on l until ctx is done, and then closes l.
func (s *Server) Serve(ctx context.Context, l net.Listener) error {
	g := grpc.NewServer(grpc.Creds(peerCredentials{}), grpc.UnaryInterceptor(s.intercept), grpc.StreamInterceptor(s.interceptStream),
		grpc.MaxRecvMsgSize(maxMessage), grpc.MaxSendMsgSize(maxMessage))
	speakerv1.RegisterSpeakerServiceServer(g, s)
	if s.feed != nil {
		speakerv1.RegisterFeedServiceServer(g, s.feed)
	}
	failed := make(chan error, 1)
	go func() { failed <- g.Serve(l) }()
	select {
	case err := <-failed:
		return fmt.Errorf("cannot serve the speaker's socket: %w", err)
	case <-ctx.Done():
	}
	// Stop cancels running calls, so a caller that waits for withdrawals learns that the node is
	// shutting down.
	g.Stop()
	if err := <-failed; err != nil && !errors.Is(err, grpc.ErrServerStopped) {
		return fmt.Errorf("cannot serve the speaker's socket: %w", err)
	}
	return nil
}

// intercept is the unary gRPC interceptor. It rejects unauthorised callers, and converts a panic
// into an Internal error.
func (s *Server) intercept(ctx context.Context, req any, info *grpc.UnaryServerInfo, next grpc.UnaryHandler) (resp any, err error) {
	defer func() {
		if p := recover(); p != nil {
			s.log.ErrorContext(ctx, "panic in a call to the speaker",
				"method", info.FullMethod, "panic", fmt.Sprint(p), "stack", string(debug.Stack()))
			resp, err = nil, status.Error(codes.Internal, "internal error; see the node's log for details")
		}
	}()
	if _, err := authorizeCaller(ctx); err != nil {
		s.log.WarnContext(ctx, "unauthorised call to the speaker refused", "method", info.FullMethod, "why", status.Convert(err).Message())
		return nil, err
	}
	return next(ctx, req)
}

// interceptStream applies the checks of intercept to streaming calls.
func (s *Server) interceptStream(srv any, ss grpc.ServerStream, info *grpc.StreamServerInfo, next grpc.StreamHandler) (err error) {
	_, err = s.intercept(ss.Context(), nil, &grpc.UnaryServerInfo{FullMethod: info.FullMethod}, func(context.Context, any) (any, error) {
		return nil, next(srv, ss)
	})
	return err
}

// WithdrawAll implements speakerv1.SpeakerServiceServer. It drains the speaker, and waits up to the
// requested time for all routes to be withdrawn.
func (s *Server) WithdrawAll(ctx context.Context, req *speakerv1.WithdrawAllRequest) (*speakerv1.WithdrawAllResponse, error) {
	by, err := describeCaller(ctx, req.GetOnBehalfOf())
	if err != nil {
		return nil, err
	}
	reason, err := validateText("reason", req.GetReason(), MaxReason)
	switch {
	case err != nil:
		return nil, err
	case reason == "":
		return nil, status.Error(codes.InvalidArgument, "reason: required; state why all routes are being withdrawn")
	}
	wait := req.GetWait().AsDuration()
	if wait < 0 || wait > maxWait {
		return nil, status.Errorf(codes.InvalidArgument, "wait: %s is not between 0 and %s", wait, maxWait)
	}
	before := s.speaker.Announced()
	_, already := s.speaker.StayOut(wanted.Out{By: by, Reason: reason})
	now := s.waitUntilWithdrawn(ctx, wait)
	return &speakerv1.WithdrawAllResponse{
		Speaker: s.speakerProto(&now), Already: already, Withdrawn: routeTexts(before), Complete: isAllWithdrawn(&now),
	}, nil
}

// withdrawalPollInterval is how often WithdrawAll checks whether all routes are withdrawn.
const withdrawalPollInterval = 25 * time.Millisecond

// waitUntilWithdrawn waits until no route is announced, the given time has elapsed or ctx is done.
// It returns the last Status that it read.
func (s *Server) waitUntilWithdrawn(ctx context.Context, wait time.Duration) wanted.Status {
	ctx, cancel := context.WithTimeout(ctx, wait)
	defer cancel()
	t := time.NewTicker(withdrawalPollInterval)
	defer t.Stop()
	for {
		st := s.speaker.Report(wanted.Part{})
		if isAllWithdrawn(&st) {
			return st
		}
		select {
		case <-ctx.Done():
			return st
		case <-t.C:
		}
	}
}

// isAllWithdrawn reports whether no route is announced on any session.
func isAllWithdrawn(st *wanted.Status) bool {
	return !slices.ContainsFunc(st.Sessions, func(s wanted.SessionStatus) bool { return s.Heard > 0 })
}

// Resume implements speakerv1.SpeakerServiceServer. It ends the drain, so that the speaker
// announces routes again.
func (s *Server) Resume(ctx context.Context, req *speakerv1.ResumeRequest) (*speakerv1.ResumeResponse, error) {
	by, err := describeCaller(ctx, req.GetOnBehalfOf())
	if err != nil {
		return nil, err
	}
	ended, was, err := s.speaker.Resume()
	if err != nil {
		return nil, status.Error(codes.FailedPrecondition, err.Error())
	}
	st := s.speaker.Report(wanted.Part{})
	out := &speakerv1.ResumeResponse{Speaker: s.speakerProto(&st)}
	if was {
		s.log.WarnContext(ctx, "speaker resumed by an operator", "by", by)
		out.Ended = drainProto(&ended)
	}
	return out, nil
}

// Unquarantine implements speakerv1.SpeakerServiceServer. It passes the router in the request to
// Config.Unquarantine.
func (s *Server) Unquarantine(ctx context.Context, req *speakerv1.UnquarantineRequest) (*speakerv1.UnquarantineResponse, error) {
	by, err := describeCaller(ctx, req.GetOnBehalfOf())
	if err != nil {
		return nil, err
	}
	router, err := validateText("router", req.GetRouter(), 100)
	switch {
	case err != nil:
		return nil, err
	case router == "":
		return nil, status.Error(codes.InvalidArgument, "router: required; "+
			"give the router's name as shown by tidegate speaker status, or its address")
	}
	out := &speakerv1.UnquarantineResponse{}
	if s.cfg.Unquarantine != nil {
		var was bool
		if out.Known, was, err = s.cfg.Unquarantine(router); err != nil {
			return nil, status.Error(codes.FailedPrecondition, err.Error())
		}
		if was {
			s.log.WarnContext(ctx, "router quarantine lifted by an operator", "router", router, "by", by, "known", out.GetKnown())
		}
	}
	st := s.speaker.Report(wanted.Part{})
	out.Speaker = s.speakerProto(&st)
	return out, nil
}

// Status implements speakerv1.SpeakerServiceServer. It returns the state of the speaker and its
// sessions, without individual routes.
func (s *Server) Status(context.Context, *speakerv1.StatusRequest) (*speakerv1.StatusResponse, error) {
	st := s.speaker.Report(wanted.Part{})
	return &speakerv1.StatusResponse{Speaker: s.speakerProto(&st)}, nil
}

// describeCaller returns the caller's user name. If onBehalfOf, the name of the user who ran sudo,
// is not empty, it is appended. That name is not verified, which is acceptable because the caller
// already has full control of the speaker.
func describeCaller(ctx context.Context, onBehalfOf string) (string, error) {
	c, err := authorizeCaller(ctx)
	if err != nil {
		return "", err
	}
	name, err := validateText("on_behalf_of", onBehalfOf, 100)
	if err != nil || name == "" {
		return userName(c.uid), err
	}
	return fmt.Sprintf("%s (%s by sudo)", userName(c.uid), name), nil
}

// validateText returns text without surrounding white space. It returns an InvalidArgument error
// for the named field if the text has more than limit characters, is not valid UTF-8 or contains
// control characters.
func validateText(field, text string, limit int) (string, error) {
	text = strings.TrimSpace(text)
	if n := utf8.RuneCountInString(text); n > limit {
		return "", status.Errorf(codes.InvalidArgument, "%s: %d characters exceed the limit of %d", field, n, limit)
	}
	if !utf8.ValidString(text) || strings.ContainsFunc(text, unicode.IsControl) {
		return "", status.Errorf(codes.InvalidArgument, "%s: must not contain line breaks or unprintable characters", field)
	}
	return text, nil
}

// speakerProto converts st into the summary that is shown to operators.
func (s *Server) speakerProto(st *wanted.Status) *speakerv1.Speaker {
	out := &speakerv1.Speaker{Node: s.cfg.Node, Out: drainProto(st.Out), Revision: st.Revision, Pid: uint32(os.Getpid()), OwnProcess: s.feed != nil}
	if st.Revision != 0 {
		out.LeaseRemaining = durationpb.New(max(0, time.Duration(st.LeaseUntil-st.At)))
	}
	for i := range st.Sessions {
		session := sessionProto(&st.Sessions[i])
		for _, u := range st.Unconfirmed {
			if u.Router == session.GetRouter() && u.State != wanted.SessionEstablished {
				session.Detail = strings.TrimSuffix(fmt.Sprintf("the router may hold this node's routes for another %s; %s", u.Remaining.Round(time.Second), st.Sessions[i].LastError), "; ")
			}
		}
		out.Sessions = append(out.Sessions, session)
	}
	if s.cfg.Others == nil {
		return out
	}
	for _, o := range s.cfg.Others() {
		out.Others = append(out.Others, &speakerv1.Other{Node: o.Node, ApiAddress: o.API})
	}
	return out
}

func drainProto(o *wanted.Out) *speakerv1.Out {
	if o == nil {
		return nil
	}
	out := &speakerv1.Out{By: o.By, Reason: o.Reason, Trouble: o.Trouble}
	if !o.Since.IsZero() {
		out.Since = timestamppb.New(o.Since)
	}
	return out
}

func sessionProto(in *wanted.SessionStatus) *speakerv1.Session {
	out := &speakerv1.Session{
		Router: in.Router.Name, Address: in.Router.Address.String(), Carries: in.Router.Carries.String(), State: string(in.State),
		Announced: uint32(in.Heard), Wanted: uint32(in.Wanted),
	}
	switch {
	case in.State == wanted.SessionStuck:
		out.Detail = in.LastError + "; unless it resumes reading, the session is reset and the router drops this node's routes"
	case !in.State.Up():
		out.Detail = "the session is down, so the router drops this node's routes, at the latest when its hold timer expires"
		if in.LastError != "" {
			out.Detail += "; " + in.LastError
		}
	}
	return out
}

// routeTexts returns the sorted text forms of the matches of the given routes.
func routeTexts(keys []flowspec.Key) []string {
	out := make([]string, len(keys))
	for i, k := range keys {
		out[i] = routeText(k)
	}
	slices.Sort(out)
	return out
}

// routeText returns the match of the route with key k in text form. It omits the actions, which are
// not part of the key and are irrelevant for a withdrawn route.
func routeText(k flowspec.Key) string {
	switch p, of := wanted.UnicastPrefix(k); of {
	case wanted.RTBH:
		return "dst " + p.String() + " (blackhole)"
	case wanted.Upstream:
		return "dst " + p.String() + " (upstream)"
	case wanted.FlowSpec:
	}
	m, err := k.Match()
	if err != nil {
		return k.String()
	}
	return m.String()
}

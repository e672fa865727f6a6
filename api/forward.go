package api

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	"github.com/tidegate/tidegate/api/apierror"
	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/api/internal/convert"
	"github.com/tidegate/tidegate/api/internal/limit"
	"github.com/tidegate/tidegate/controller"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/record"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// withForwarding wraps the handler next so that a follower forwards calls to the leader, as
// auth.Table declares for the method. A call that was already forwarded is not forwarded again: the
// client gets Unavailable and retries.
//
// A linearizable call of any method is served by a leader that has just confirmed its leadership.
// A partitioned leader returns an error, because the other nodes may have committed writes in the
// meantime.
func (s *Server) withForwarding(method string, next grpc.UnaryHandler) grpc.UnaryHandler {
	when := s.auth.Rights[method].Forward
	return func(ctx context.Context, req any) (resp any, err error) {
		consistent, err := wantsLinearizable(ctx)
		if consistent {
			err = s.ctrl.Barrier(ctx)
		}
		if err == nil && when == auth.ForwardAlways {
			err = s.requireLeader()
		}
		if err == nil {
			resp, err = next(ctx, req)
			if when == auth.ForwardNever {
				return resp, err
			}
		}
		follower, ok := errors.AsType[*controller.NotLeaderError](err)
		if !ok {
			return resp, err
		}
		if resp, err = newResponseFor(method); err != nil {
			return nil, err
		}
		if err := s.forwardToLeader(ctx, follower, method, req, resp); err != nil {
			return nil, err
		}
		s.waitForOwnWrite(ctx, resp)
		return resp, nil
	}
}

// requireLeader returns a *controller.NotLeaderError if this node is not the leader. A handler
// declared with auth.ForwardIfNeeded returns that error to have its call forwarded.
func (s *Server) requireLeader() error {
	if leader, self, known := s.ctrl.Leader(); !self {
		return &controller.NotLeaderError{Leader: leader, Known: known}
	}
	return nil
}

// runOnLeader calls the function local if this node is the leader, and forwards req otherwise. It is
// for the few handlers that continue after the leader has answered, or has failed to. All others
// leave forwarding to the interceptor.
func runOnLeader[T any](ctx context.Context, s *Server, method string, req any, local func(context.Context) (*T, error)) (resp *T, err error) {
	if err = s.requireLeader(); err == nil {
		resp, err = local(ctx)
	}
	follower, ok := errors.AsType[*controller.NotLeaderError](err)
	if !ok {
		return resp, err
	}
	resp = new(T)
	if err := s.forwardToLeader(ctx, follower, method, req, resp); err != nil {
		return nil, err
	}
	s.waitForOwnWrite(ctx, resp)
	return resp, nil
}

// maxApplyWait is how long a follower delays the response to a forwarded write while it waits to
// apply that write itself.
const maxApplyWait = time.Second

// waitForOwnWrite waits until this node has applied the write that the leader's response resp
// reports, if any, so that a client can read its own writes from this node. It gives up after
// maxApplyWait, because the write has succeeded even if this node lags behind.
func (s *Server) waitForOwnWrite(ctx context.Context, resp any) {
	w, ok := resp.(interface{ GetWrite() *pb.WriteInfo })
	if !ok {
		return
	}
	index := record.Index(w.GetWrite().GetIndex())
	t := time.NewTimer(maxApplyWait)
	defer t.Stop()
	for {
		// Get the channel before reading the state, or an update in between would be missed.
		updated := s.ctrl.Updated()
		if s.ctrl.State().Index() >= index {
			return
		}
		select {
		case <-updated:
		case <-t.C:
			return
		case <-ctx.Done():
			return
		}
	}
}

// forwardToLeader sends req to the leader on behalf of the caller in ctx, and stores the response
// in resp. The argument to names the leader. It is returned as the error if the call was already
// forwarded or no usable leader is known.
func (s *Server) forwardToLeader(ctx context.Context, to *controller.NotLeaderError, method string, req, resp any) error {
	caller, ok := auth.CallerFrom(ctx)
	if !ok {
		return errors.New("cannot forward a call without an authenticated caller")
	}
	if caller.Via != "" || !to.Known || to.Leader.APIAddress == "" {
		return to
	}
	switch self := s.ctrl.Status().NodeID; {
	case to.Leader.ID == self:
		return to // This node has just been elected and is not ready yet.
	case !s.ctrl.Belongs(self):
		// This node is not a member, so the leader would reject it. The client would mistake that
		// for a rejection of its own credentials.
		return to
	}
	conn, err := s.dialMember(to.Leader)
	if err != nil {
		return err
	}
	markCallDelegated(ctx)
	timeout := s.cfg.ForwardTimeout
	if GoesInParts(method, req) {
		timeout = max(timeout, PartsTimeout)
	}
	ctx, cancel := context.WithTimeoutCause(ctx, timeout, errForwardTimeout)
	defer cancel()
	ctx, end := context.WithCancelCause(ctx)
	var watch sync.WaitGroup
	defer watch.Wait()
	defer end(nil)
	watch.Go(func() { s.cancelOnLeaderChange(ctx, to.Leader.ID, formerLeaderGrace(method), end) })
	err = Invoke(auth.Forward(ctx, caller), conn, method, req, resp, grpc.MaxCallRecvMsgSize(limit.MaxResponseSize))
	s.metrics.forwards.WithLabelValues(status.Code(err).String()).Inc()
	cause := context.Cause(ctx)
	switch {
	case err == nil:
		return nil
	case cause == errForwardTimeout, cause == errLeaderChanged, status.Code(err) == codes.Unavailable && apierror.ErrorReason(err) == "": //nolint:errorlint // The cause is an exact sentinel value.
		// The error did not come from the leader, which is down or partitioned. It may or may not
		// have processed the request.
		return apierror.RetryStatus(apierror.ReasonNoLeader, fmt.Sprintf("the leader %s cannot be reached from this node; send the same request again", to.Leader.ID)).Err()
	default:
		return err
	}
}

var (
	errForwardTimeout = errors.New("the leader did not answer in time")
	errLeaderChanged  = errors.New("the leader has changed")
)

// formerLeaderGrace returns how long a replaced leader may take to respond to a call that was
// already forwarded to it. Signals get less time because they are urgent, and this node resends
// them to the new leader itself.
func formerLeaderGrace(method string) time.Duration {
	if method == pb.SignalService_Report_FullMethodName {
		return leaderPollInterval
	}
	return 500 * time.Millisecond
}

// cancelOnLeaderChange cancels a forwarded call once a node other than the given leader has led for
// the grace period. A hung leader keeps its connections open, and would otherwise block the caller
// long after the election.
func (s *Server) cancelOnLeaderChange(ctx context.Context, leader string, grace time.Duration, end context.CancelCauseFunc) {
	t := time.NewTicker(grace)
	defer t.Stop()
	for replaced := false; ; {
		select {
		case <-ctx.Done():
			return
		case <-t.C:
		}
		now, _, known := s.ctrl.Leader()
		if replaced && known && now.ID != leader {
			end(errLeaderChanged)
			return
		}
		replaced = known && now.ID != leader
	}
}

func (s *Server) dialMember(m controller.Member) (grpc.ClientConnInterface, error) {
	if s.deps.Dial == nil {
		return nil, fmt.Errorf("cannot reach member %q: this node is not configured to connect to other nodes", m.ID)
	}
	return s.deps.Dial(m)
}

// authenticatedCaller returns the caller that the interceptors stored in ctx, or an Unauthenticated
// error if there is none.
func authenticatedCaller(ctx context.Context) (auth.Caller, error) {
	c, ok := auth.CallerFrom(ctx)
	if !ok {
		return c, status.Error(codes.Unauthenticated, "the caller is not authenticated")
	}
	return c, nil
}

// newCommand returns the command for a write request, without its Request field. It adds a
// violation to v if the request ID or the reason is invalid.
func newCommand(ctx context.Context, v *convert.Violations, w writeRequest) (controller.Command, error) {
	c, err := authenticatedCaller(ctx)
	if err != nil {
		return controller.Command{}, err
	}
	if id := w.GetRequestId(); !v.RejectIfTooLong("request_id", id, limit.MaxRequestID) {
		v.ValidateText("request_id", id, limit.MaxRequestID, "choose a new ID, such as a UUID, and reuse it only to retry the same request")
	}
	v.ValidateText("reason", w.GetReason(), limit.MaxReason, "give a reason for the audit log")
	return controller.Command{By: c.Principal(), Reason: w.GetReason(), RequestID: policy.RequestID(w.GetRequestId())}, nil
}

// submitRequest submits req to the controller on behalf of the caller, unless validation has added
// violations to v. It returns a refusal as an error.
func (s *Server) submitRequest(ctx context.Context, v *convert.Violations, w writeRequest, req decide.Request) (controller.Outcome, error) {
	cmd, err := newCommand(ctx, v, w)
	if err != nil {
		return controller.Outcome{}, err
	}
	if err := v.Err(); err != nil {
		return controller.Outcome{}, err
	}
	cmd.Request = req
	out, err := s.ctrl.Write(ctx, cmd)
	if err != nil {
		return controller.Outcome{}, err
	}
	return out, apierror.RefusalError(out.Decision)
}

// readInfo returns the metadata of a read from st: the log index, the node, and the age of the
// state.
func (s *Server) readInfo(st *policy.State) *pb.ReadInfo {
	now := s.ctrl.Status()
	age := now.SinceLeaderContact
	info := &pb.ReadInfo{Index: uint64(st.Index()), Node: now.NodeID}
	// A node that has had no contact with a leader reports its uptime as the age.
	if age < 0 {
		info.NoLeaderSinceStart = !now.Leader
		age = max(0, s.deps.Now().Sub(now.Started))
	}
	if !now.Leader {
		info.Age = convert.DurationProto(age)
	} else {
		info.Age = convert.DurationProto(0)
	}
	return info
}

// writeInfo returns the metadata of a write. It omits the log index of a new decision without
// changes: such a decision has no log entry, and out.Index refers to the state on which it was
// evaluated.
func writeInfo(out controller.Outcome) *pb.WriteInfo {
	info := &pb.WriteInfo{RepeatedRequest: out.Repeated}
	if out.Repeated || len(out.Decision.Changes) > 0 {
		info.Index = uint64(out.Index)
	}
	return info
}

// linearizable is the value of the auth.Consistency header that makes a call see every write
// acknowledged before it. Without the header, a node serves reads from its local state, and reports
// the index and age of that state.
const linearizable = "linearizable"

// wantsLinearizable reports whether the call in ctx requests linearizable consistency. It returns
// an error if the consistency header has any other value.
func wantsLinearizable(ctx context.Context) (bool, error) {
	switch want := metadata.ValueFromIncomingContext(ctx, auth.Consistency); {
	case len(want) == 0:
		return false, nil
	case len(want) == 1 && want[0] == linearizable:
		return true, nil
	}
	v := &convert.Violations{}
	v.Add(auth.Consistency, "it is not a valid consistency level", "write "+linearizable+", or omit it")
	return false, v.Err()
}

// newResponseFor returns an empty response message for a full gRPC method name.
func newResponseFor(method string) (proto.Message, error) {
	service, name, err := splitMethod(method)
	if err != nil {
		return nil, err
	}
	d, err := protoregistry.GlobalFiles.FindDescriptorByName(service)
	if err != nil {
		return nil, fmt.Errorf("cannot find the service of %q: %w", method, err)
	}
	sd, ok := d.(protoreflect.ServiceDescriptor)
	if !ok || sd.Methods().ByName(name) == nil {
		return nil, fmt.Errorf("cannot find the method %q", method)
	}
	t, err := protoregistry.GlobalTypes.FindMessageByName(sd.Methods().ByName(name).Output().FullName())
	if err != nil {
		return nil, fmt.Errorf("cannot create a response message for %q: %w", method, err)
	}
	return t.New().Interface(), nil
}

func splitMethod(method string) (service protoreflect.FullName, name protoreflect.Name, err error) {
	full := protoreflect.FullName(strings.ReplaceAll(strings.TrimPrefix(method, "/"), "/", "."))
	if !full.IsValid() {
		return "", "", fmt.Errorf("invalid method name %q", method)
	}
	return full.Parent(), full.Name(), nil
}

// DialOptions returns the gRPC options for a client of the API: TLS with cfg (see auth.ClientTLS),
// responses of up to 64 MiB, a keepalive interval that the server permits, and fast
// reconnection.
func DialOptions(cfg *tls.Config) []grpc.DialOption { return dialOptions(auth.Renewing(cfg.Clone)) }

func dialOptions(creds credentials.TransportCredentials) []grpc.DialOption {
	return []grpc.DialOption{
		grpc.WithTransportCredentials(creds),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(limit.MaxResponseSize)),
		grpc.WithKeepaliveParams(keepalive.ClientParameters{Time: 15 * time.Second, Timeout: 5 * time.Second}),
		grpc.WithConnectParams(grpc.ConnectParams{
			Backoff:           backoff.Config{BaseDelay: 100 * time.Millisecond, Multiplier: 1.6, Jitter: 0.2, MaxDelay: 2 * time.Second},
			MinConnectTimeout: 3 * time.Second,
		}),
		grpc.WithUserAgent(fmt.Sprintf("tidegate/level%d", controller.LevelMax)),
	}
}

// Dialer maintains one gRPC connection per cluster member, which it creates on first use. It is
// safe for concurrent use.
type Dialer struct {
	config  func() *tls.Config
	cluster string

	// mu guards conns and closed.
	mu     sync.Mutex
	conns  map[controller.Member]*grpc.ClientConn
	closed bool
}

// NewDialer returns a Dialer that calls the function config for each new connection. That function
// must return the client side of auth.MemberTLS, with this member's certificate, as
// (*auth.Keys).Client does.
func NewDialer(config func() *tls.Config, cluster string) *Dialer {
	return &Dialer{config: config, cluster: cluster, conns: make(map[controller.Member]*grpc.ClientConn)}
}

// Dial returns the connection to m at its APIAddress, without waiting until the connection is
// established. The server must present the member certificate for m.ID.
func (d *Dialer) Dial(m controller.Member) (grpc.ClientConnInterface, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.closed {
		return nil, errors.New("cannot dial: the dialer is closed")
	}
	if c, ok := d.conns[m]; ok {
		return c, nil
	}
	creds := auth.Renewing(func() *tls.Config { return auth.ForMember(d.config(), d.cluster, m.ID) })
	// Containers inherit proxy variables that are meant for the Internet.
	c, err := grpc.NewClient("passthrough:///"+m.APIAddress, append(dialOptions(creds), grpc.WithNoProxy())...)
	if err != nil {
		return nil, fmt.Errorf("cannot dial member %q at %q: %w", m.ID, m.APIAddress, err)
	}
	d.conns[m] = c
	return c, nil
}

// Close closes all connections. Later calls to Dial fail.
func (d *Dialer) Close() error {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.closed = true
	var errs []error
	for _, c := range d.conns {
		errs = append(errs, c.Close())
	}
	d.conns = nil
	return errors.Join(errs...)
}

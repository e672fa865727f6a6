package api

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/tidegate/tidegate/api/apierror"
	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/api/internal/convert"
	"github.com/tidegate/tidegate/api/internal/delivery"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/controller"
	"github.com/tidegate/tidegate/internal/detect/rollout"
	"github.com/tidegate/tidegate/internal/lib/sleep"
	"github.com/tidegate/tidegate/policy"
	"github.com/tidegate/tidegate/policy/decide"
	"github.com/tidegate/tidegate/policy/record"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// joinCheckTimeout is how long a joining node may take to return its status.
const joinCheckTimeout = 5 * time.Second

// Join adds a node to the cluster. The node must present a member certificate with its name, and
// report that it is waiting to join.
func (s *clusterService) Join(ctx context.Context, req *pb.JoinRequest) (*pb.JoinResponse, error) {
	v := &convert.Violations{}
	cmd, err := newCommand(ctx, v, req)
	if err != nil {
		return nil, err
	}
	v.ValidateMemberName("name", req.GetName())
	if err := CheckCalled(req.GetApiAddress()); err != nil {
		v.Add("api_address", err.Error(),
			"write the host:port at which the other nodes reach the node's gRPC API, such as 192.0.2.4:7400")
	}
	if err := v.Err(); err != nil {
		return nil, err
	}
	m := record.Member{Name: req.GetName(), APIAddress: req.GetApiAddress()}
	if _, repeated := s.ctrl.State().Result(cmd.RequestID); !repeated {
		if m.RaftAddress, err = s.validateJoiningNode(ctx, controller.Member{ID: m.Name, APIAddress: m.APIAddress}); err != nil {
			return nil, err
		}
	}
	cmd.Request = &decide.JoinRequest{Member: m}
	out, err := s.submitCommand(ctx, cmd)
	if err != nil {
		return nil, err
	}
	return &pb.JoinResponse{Write: writeInfo(out), Text: out.Decision.Verdict.Reason.Text}, nil
}

// validateJoiningNode queries the node m, checks that it can join the cluster, and returns its raft
// address.
func (s *Server) validateJoiningNode(ctx context.Context, m controller.Member) (raftAddress string, err error) {
	refuse := func(format string, args ...any) (string, error) {
		return "", apierror.WithReason(codes.FailedPrecondition, apierror.ReasonNotJoining, fmt.Sprintf(format, args...)).Err()
	}
	members, self := s.ctrl.Members(), s.ctrl.Status().NodeID
	if i := slices.IndexFunc(members, func(o controller.Member) bool { return o.ID == self }); i >= 0 && !strings.Contains(members[i].RaftAddress, ":") {
		return refuse("node %s is standalone and does not listen for other nodes: run tidegate init --member ADDRESS on its machine to "+
			"see the missing settings, and how to restart it while routers keep the rules", self)
	}
	conn, err := s.dialMember(m)
	if err != nil {
		return "", err
	}
	ctx, cancel := context.WithTimeout(ctx, joinCheckTimeout)
	defer cancel()
	node, err := awaitStartedNode(ctx, pb.NewMemberServiceClient(conn))
	if err != nil {
		return refuse("at %s there is no node %s that is ready to join (%s): "+
			"start it with a config file that lists the other members too; its certificate must name %s",
			m.APIAddress, m.ID, delivery.DescribeCallFailure(ctx, err), auth.Identity{Role: auth.Member, Name: m.ID}.URI(s.cfg.Cluster))
	}
	old, known := s.ctrl.State().Member(m.ID)
	switch level := s.ctrl.State().Level(); {
	case policy.Level(node.GetLevel()) < level:
		return refuse("%s runs version %s, which does not support level %d of this cluster: upgrade it first", m.ID,
			node.GetVersion(), level)
	case !node.GetJoining() && (!known || !old.Removed.IsZero()):
		return refuse("%s is not waiting to join: it already has its own data. Stop it, empty its data directory, "+
			"and start it with a config file that lists the other members too", m.ID)
	}
	if err := CheckCalled(node.GetRaftAddress()); err != nil {
		return refuse("the raft address of %s cannot be used: %s; correct it in the cluster section of its config file, and start it again", m.ID, err)
	}
	m.RaftAddress = node.GetRaftAddress()
	if a, b, apart := findLoopbackMismatch(append(members, m)); apart {
		return refuse("%s has the loopback address %s but %s has %s, so nodes on other machines cannot reach %[1]s: "+
			"set a reachable address in the cluster section of its config file, and restart it",
			a.name, a.address, b.name, b.address)
	}
	return m.RaftAddress, nil
}

// awaitStartedNode returns the status of a node once it has opened its log. A node answers calls a
// moment earlier, and a script may ask it to join right after starting it.
func awaitStartedNode(ctx context.Context, member pb.MemberServiceClient) (*pb.Node, error) {
	const interval = 50 * time.Millisecond
	for {
		resp, err := member.LocalStatus(ctx, &pb.LocalStatusRequest{})
		if err != nil || !resp.GetNode().GetStarting() {
			return resp.GetNode(), err
		}
		if err := sleep.For(ctx, interval); err != nil {
			return nil, err
		}
	}
}

// CheckCalled returns an error unless address is a host:port at which other nodes can call this
// node. It checks only the form of the address and makes no connection.
func CheckCalled(address string) error {
	host, port, err := net.SplitHostPort(address)
	if err != nil || host == "" {
		return fmt.Errorf("%s is not host:port", convert.Quote(address))
	}
	if n, err := strconv.ParseUint(port, 10, 16); err != nil || n == 0 {
		return fmt.Errorf("%s has no port from 1 to 65535", convert.Quote(address))
	}
	if ip, err := netip.ParseAddr(host); err == nil && (ip.IsUnspecified() || ip.IsMulticast()) {
		return fmt.Errorf("%s is a wildcard or multicast address, which other nodes cannot connect to", convert.Quote(address))
	}
	return nil
}

// memberAddress pairs the name of a member with its raft or API address.
type memberAddress struct{ name, address string }

// findLoopbackMismatch reports whether the members mix loopback and non-loopback addresses, and
// returns one address of each kind. In such a cluster, a member on another machine could not reach
// the loopback address.
func findLoopbackMismatch(members []controller.Member) (local, other memberAddress, found bool) {
	for _, m := range members {
		for _, a := range []string{m.RaftAddress, m.APIAddress} {
			if isLoopback(a) {
				local = memberAddress{m.ID, a}
			} else {
				other = memberAddress{m.ID, a}
			}
		}
	}
	return local, other, local.name != "" && other.name != ""
}

func isLoopback(address string) bool {
	host, _, _ := net.SplitHostPort(address)
	ip, err := netip.ParseAddr(host)
	return host == "localhost" || err == nil && ip.IsLoopback()
}

// Remove removes a member from the cluster.
func (s *clusterService) Remove(ctx context.Context, req *pb.RemoveRequest) (*pb.RemoveResponse, error) {
	v := &convert.Violations{}
	cmd, err := newCommand(ctx, v, req)
	if err != nil {
		return nil, err
	}
	v.ValidateMemberName("name", req.GetName())
	if err := v.Err(); err != nil {
		return nil, err
	}
	cmd.Request = &decide.RemoveRequest{Name: req.GetName()}
	latest := s.ctrl.SilentAtLatest()
	out, err := s.submitCommand(ctx, cmd)
	if err != nil {
		return nil, err
	}
	resp := &pb.RemoveResponse{Write: writeInfo(out), Text: out.Decision.Verdict.Reason.Text}
	if out.Decision.Verdict.Kind == record.Ended {
		resp.SilentAtLatest = convert.TimeProto(latest)
		resp.Text += fmt.Sprintf(". The node withdraws its routes as soon as it learns of the removal; if it is unreachable, "+
			"routers may keep them until %s", latest.UTC().Format(time.RFC3339))
	}
	return resp, nil
}

// TransferLeader transfers raft leadership to another member. It commits the request to the log
// before it starts the transfer.
func (s *clusterService) TransferLeader(ctx context.Context, req *pb.TransferLeaderRequest) (*pb.TransferLeaderResponse, error) {
	v := &convert.Violations{}
	cmd, err := newCommand(ctx, v, req)
	if err != nil {
		return nil, err
	}
	if req.GetTo() != "" {
		v.ValidateMemberName("to", req.GetTo())
	}
	if err := v.Err(); err != nil {
		return nil, err
	}
	cmd.Request = &decide.MoveLeaderRequest{To: req.GetTo()}
	out, err := s.submitCommand(ctx, cmd)
	if err != nil {
		return nil, err
	}
	resp := &pb.TransferLeaderResponse{Write: writeInfo(out), Text: out.Decision.Verdict.Reason.Text}
	if !out.Repeated && len(out.Decision.Changes) > 0 {
		ctx, cancel := context.WithTimeout(ctx, s.cfg.ForwardTimeout)
		defer cancel()
		if err := s.ctrl.Transfer(ctx, req.GetTo()); err != nil {
			// The code must not be Unavailable: clients would retry automatically, and the
			// request ID has already been used.
			return nil, apierror.WithReason(codes.FailedPrecondition, apierror.ReasonNotApplied,
				fmt.Sprintf("cannot transfer leadership (%v): check which node is the leader, and try again", err)).Err()
		}
	}
	if m, _, known := s.ctrl.Leader(); known {
		resp.Leader = m.ID
		resp.Text += "; " + m.ID + " is the leader"
	}
	return resp, nil
}

// FinalizeLevel raises the cluster level to the highest that this node supports, provided that all
// other members support it too.
func (s *clusterService) FinalizeLevel(ctx context.Context, req *pb.FinalizeLevelRequest) (*pb.FinalizeLevelResponse, error) {
	v := &convert.Violations{}
	cmd, err := newCommand(ctx, v, req)
	if err != nil {
		return nil, err
	}
	if err := v.Err(); err != nil {
		return nil, err
	}
	if s.ctrl.State().Level() < policy.LevelMax {
		if err := s.checkAllNodesSupport(ctx, policy.LevelMax); err != nil {
			return nil, err
		}
	}
	cmd.Request = &decide.FinalizeRequest{Level: policy.LevelMax}
	out, err := s.submitCommand(ctx, cmd)
	if err != nil {
		return nil, err
	}
	st := s.ctrl.State()
	return &pb.FinalizeLevelResponse{
		Write: writeInfo(out), Text: out.Decision.Verdict.Reason.Text, Level: uint32(st.Level()),
		Advice: rollout.Advice(st, s.deps.Collectors.Detectors()),
	}, nil
}

// checkAllNodesSupport returns an error unless every member responds and supports the given cluster
// level. An older node would stop at the first log entry that uses a feature of that level.
func (s *Server) checkAllNodesSupport(ctx context.Context, level policy.Level) error {
	var blockers []string
	for _, n := range s.queryAllNodes(ctx, wanted.Part{}) {
		switch {
		case n.Node == nil:
			blockers = append(blockers, n.Member.ID+" (does not answer)")
		case policy.Level(n.Node.GetLevel()) < level:
			blockers = append(blockers, n.Member.ID+" (version "+n.Node.GetVersion()+")")
		}
	}
	if len(blockers) == 0 {
		return nil
	}
	return apierror.WithReason(codes.FailedPrecondition, apierror.ReasonLevelTooEarly,
		fmt.Sprintf("not every node is known to support cluster level %d: %s; "+
			"upgrade or start them first, because an older version stops at an unknown log entry", level, strings.Join(blockers, ", "))).Err()
}

// submitCommand submits a write to the controller, and returns a refusal as an error.
func (s *Server) submitCommand(ctx context.Context, cmd controller.Command) (controller.Outcome, error) {
	out, err := s.ctrl.Write(ctx, cmd)
	if err != nil {
		return out, err
	}
	return out, apierror.RefusalError(out.Decision)
}

// backupChunkSize is the size in bytes of the buffer for backup messages. It is small enough that
// even a slow connection delivers a message every few seconds.
const backupChunkSize = 32 << 10

// backupStreamWriter is an io.Writer that sends each write as one message on a Backup stream.
type backupStreamWriter struct {
	stream pb.ClusterService_BackupServer
}

// Write implements io.Writer.
func (w backupStreamWriter) Write(b []byte) (int, error) {
	return len(b), w.stream.Send(&pb.BackupResponse{Part: b})
}

// Backup streams a backup of this node's own state. It is not forwarded to the leader, because a
// backup is needed most when there is no leader.
func (s *clusterService) Backup(req *pb.BackupRequest, stream pb.ClusterService_BackupServer) error {
	if !req.GetAllowOutdated() {
		if err := s.awaitCurrentState(stream.Context()); err != nil {
			return err
		}
	}
	// During a mass attack, saving takes longer than a client waits for the next part.
	if err := sendEmptyPartsDuring(backupStreamWriter{stream}, func() { s.deps.History.Save(true) }); err != nil {
		return err
	}
	out := bufio.NewWriterSize(backupStreamWriter{stream}, backupChunkSize)
	if _, err := s.writeBackup(out); err != nil {
		return err
	}
	return out.Flush()
}

// sendEmptyPartsDuring calls work, and writes an empty part every second until work has returned or a
// write has failed.
func sendEmptyPartsDuring(parts io.Writer, work func()) error {
	done := make(chan struct{})
	go func() {
		defer close(done)
		work()
	}()
	for {
		select {
		case <-done:
			return nil
		case <-time.After(time.Second):
			if _, err := parts.Write(nil); err != nil {
				return err
			}
		}
	}
}

// awaitCurrentState returns an error unless this node follows a leader, or does so after the time that
// an election takes. A node forgets its leader within seconds of losing contact with the majority.
func (s *clusterService) awaitCurrentState(ctx context.Context) error {
	const polls = 20
	for i := 0; ; i++ {
		reasons := Unready(s.ctrl, &wanted.Status{})
		if len(reasons) == 0 {
			return nil
		}
		if i == polls {
			return apierror.RetryStatus(apierror.ReasonNoLeader, fmt.Sprintf("the state of node %s may be outdated (%s): "+
				"use another node, or accept it with --allow-outdated", s.ctrl.Status().NodeID, strings.Join(reasons, "; "))).Err()
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(s.cfg.LeaderWait / polls):
		}
	}
}

// writeBackup writes a backup to w. It includes the incident history if the controller has a
// BackupWithHistory method, which View does not require.
func (s *clusterService) writeBackup(w io.Writer) (controller.BackupHead, error) {
	carrier, ok := s.ctrl.(interface {
		BackupWithHistory(w io.Writer, history func(io.Writer) error) (controller.BackupHead, error)
	})
	if !ok {
		return s.ctrl.Backup(w)
	}
	return carrier.BackupWithHistory(w, func(to io.Writer) error { return s.deps.History.Export(to, controller.MaxBackupHistory) })
}

package node

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/tidegate/tidegate/controller"
	"github.com/tidegate/tidegate/internal/notify"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

const (
	// settingsInterval is how often a node asks the others for their settings, and how long it waits
	// for an answer.
	settingsInterval = 2 * time.Second
	// settingsGracePeriod is how long settings may differ without an alert. It leaves time to restart
	// one node after the other with a changed config file.
	settingsGracePeriod = 15 * time.Minute
)

// peerSettings compares this node's shared settings with those of the other members, and relays
// alerts between them. It implements api.SharedSettings and notify.Peers.
type peerSettings struct {
	w       *wiring
	digests map[string]string
	router  *notify.Router // set before the API serves
	local   *localReceivers

	mu sync.Mutex // guards the fields below
	// others holds the last answer of each member. It is replaced, never modified.
	others      map[string]*pb.GetSettingsResponse
	differences []string
	differSince time.Time
}

// Own returns this node's settings.
func (p *peerSettings) Own() *pb.GetSettingsResponse {
	return &pb.GetSettingsResponse{
		Digests: p.w.withWebhookDigests(p.digests), Receivers: p.local.addProblems(p.router.Receivers()),
		MailSeverity: p.w.n.cfg.Alerts.MailSeverity, MailDomain: p.w.mailConfig().Domain(),
	}
}

// Settings returns the last known settings of the other members.
func (p *peerSettings) Settings() map[string]*pb.GetSettingsResponse {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.others
}

// Gaps describes how the members' settings differ.
func (p *peerSettings) Gaps() []*pb.Advice {
	all := map[string]*pb.GetSettingsResponse{p.w.n.cfg.Node: p.Own()}
	maps.Copy(all, p.Settings())
	return notify.SettingsGaps(all)
}

// lastingGaps returns the differences between the config files, once they have lasted for
// settingsGracePeriod.
func (p *peerSettings) lastingGaps() []string {
	p.mu.Lock()
	defer p.mu.Unlock()
	if time.Since(p.differSince) < settingsGracePeriod {
		return nil
	}
	return p.differences
}

// Deliver delivers alerts for another member.
func (p *peerSettings) Deliver(ctx context.Context, req *pb.RelayAlertsRequest) error {
	return p.router.Relay(ctx, req)
}

// Relay makes another member deliver alerts.
func (p *peerSettings) Relay(ctx context.Context, node string, req *pb.RelayAlertsRequest) error {
	members := p.w.controller.Members()
	i := slices.IndexFunc(members, func(m controller.Member) bool { return m.ID == node })
	if i < 0 {
		return errors.New("it is no member any more")
	}
	conn, err := p.w.dialer.Dial(members[i])
	if err != nil {
		return err
	}
	// A node that has stopped answering must not hold up an email, which has no deadline of its own.
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	if _, err := pb.NewMemberServiceClient(conn).RelayAlerts(ctx, req); err != nil {
		return errors.New(status.Convert(err).Message())
	}
	return nil
}

// run keeps the settings of the other members up to date until ctx is done.
func (p *peerSettings) run(ctx context.Context) error {
	return runPeriodically(ctx, settingsInterval, func() {
		if st := p.w.controller.Status(); !st.Joining && st.Removed == "" {
			p.fetch(ctx)
			if len(p.Settings()) > 0 {
				p.local.checkIfDue(ctx)
			}
			p.noteDifferences()
		}
	})
}

// fetch asks the other members for their settings. A member that does not answer keeps its last
// ones, so that its receivers are not forgotten while it restarts.
func (p *peerSettings) fetch(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, settingsInterval)
	defer cancel()
	members := slices.DeleteFunc(p.w.controller.Members(), func(m controller.Member) bool { return m.ID == p.w.n.cfg.Node })
	answers := make([]*pb.GetSettingsResponse, len(members))
	var calls sync.WaitGroup
	for i, m := range members {
		answers[i] = p.Settings()[m.ID]
		calls.Go(func() {
			conn, err := p.w.dialer.Dial(m)
			if err != nil {
				return
			}
			// During a rolling upgrade, a member may not have this call.
			resp, err := pb.NewMemberServiceClient(conn).GetSettings(ctx, &pb.GetSettingsRequest{})
			if err == nil || status.Code(err) == codes.Unimplemented {
				answers[i] = resp
			}
		})
	}
	calls.Wait()
	others := map[string]*pb.GetSettingsResponse{}
	for i, m := range members {
		if answers[i] != nil {
			others[m.ID] = answers[i]
		}
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.others = others
}

// noteDifferences records since when the config files differ, and logs each new difference.
func (p *peerSettings) noteDifferences() {
	var now []string
	for _, gap := range p.Gaps() {
		if gap.GetKind() == notify.SettingsDiffer {
			now = append(now, gap.GetText())
		}
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, text := range now {
		if !slices.Contains(p.differences, text) {
			p.w.n.log.Warn("the config files of the nodes differ", "how", text)
		}
	}
	if len(p.differences) == 0 {
		p.differSince = time.Now()
	}
	p.differences = now
}

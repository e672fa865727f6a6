package notify

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/tidegate/tidegate/internal/notify/mail"
	"github.com/tidegate/tidegate/internal/testing/faketime"
	"github.com/tidegate/tidegate/internal/testing/wallclock"
	"github.com/tidegate/tidegate/policy/decide"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// onePeer connects a Router directly to that of another node. The zero value has no other node.
type onePeer struct{ other *Router }

func (p onePeer) Settings() map[string]*pb.GetSettingsResponse {
	if p.other == nil {
		return nil
	}
	return map[string]*pb.GetSettingsResponse{p.other.cfg.Node: {Receivers: p.other.Receivers(), MailDomain: p.other.cfg.MailDomain}}
}

func (p onePeer) Relay(ctx context.Context, _ string, req *pb.RelayAlertsRequest) error {
	return p.other.Relay(ctx, req)
}

type transportFunc func(*http.Request) (*http.Response, error)

func (f transportFunc) RoundTrip(req *http.Request) (*http.Response, error) { return f(req) }

// TestLeaderAlertsThroughNodeThatCan checks that an alert of the leader n1 reaches all receivers, and
// by which node, for each way in which n1 may be unable to deliver it.
func TestLeaderAlertsThroughNodeThatCan(t *testing.T) {
	t.Parallel()
	complete := Config{
		Receivers: []Receiver{Alertmanager("http://127.0.0.1:9093", "token"), {URL: "https://chat.example.net/hook", Key: "key"}},
		MailTo:    []string{"soc@example.net"}, MailDomain: "example.net",
	}
	lacksSecrets := map[string]string{complete.Receivers[0].URL: "no secret", complete.Receivers[1].URL: "no secret", "soc@example.net": "no secret"}
	for _, tt := range []struct {
		name     string
		cfg      Config
		unusable map[string]string
		fault    string // of n1's network: refuses, rejects or hangs
		by       string
		gap      string // kind of the advice
	}{
		{name: "equal settings", cfg: complete, by: "n1"},
		{name: "no receivers", by: "n2", gap: SettingsDiffer},
		{name: "no secrets", cfg: complete, unusable: lacksSecrets, by: "n2", gap: ReceiverFails},
		{name: "receivers that only the other machine reaches", cfg: complete, fault: "refuses", by: "n2", gap: ReceiverFails},
		{name: "wrong secrets", cfg: complete, fault: "rejects", by: "n2", gap: ReceiverFails},
		{name: "a firewall that drops packets", cfg: complete, fault: "hangs", by: "n2", gap: ReceiverFails},
	} {
		t.Run(tt.name, func(t *testing.T) {
			faketime.Test(t, func(t *testing.T) {
				w := newFixture(t)
				var mu sync.Mutex
				var got []string
				note := func(text string) {
					mu.Lock()
					defer mu.Unlock()
					got = append(got, text)
				}
				newRouter := func(node string, cfg Config, fault string, peers Peers, unusable map[string]string) *Router {
					cfg.Cluster, cfg.Node = "lab", node
					post := func(req *http.Request) (*http.Response, error) {
						switch body, _ := io.ReadAll(req.Body); {
						case fault == "hangs":
							<-req.Context().Done()
							return nil, req.Context().Err()
						case fault == "refuses":
							return nil, errors.New("connection refused")
						case fault == "rejects":
							return &http.Response{StatusCode: http.StatusUnauthorized, Body: http.NoBody}, nil
						case strings.Contains(string(body), "TidegatePoliciesStopped"):
							note(strings.TrimSpace(node + " " + req.URL.Host + " " + req.Header.Get("Authorization")))
						}
						return &http.Response{StatusCode: http.StatusOK, Body: http.NoBody}, nil
					}
					return NewRouter(cfg, Deps{
						Cluster: w.Node(node), Unready: func() []string { return nil }, Traffic: w.store, Logger: slog.New(slog.DiscardHandler),
						Client: &http.Client{Transport: transportFunc(post)},
						SendMail: func(_ context.Context, m mail.Message) error {
							if fault != "" {
								return errors.New(fault)
							}
							if strings.HasSuffix(m.ID, "@example.net") && strings.Contains(m.Body, "frozen") {
								note(node + " " + m.To)
							}
							return nil
						},
					}, peers, unusable)
				}
				peers := onePeer{newRouter("n2", complete, "", onePeer{}, nil)}
				leader := newRouter("n1", tt.cfg, tt.fault, peers, tt.unusable)
				go func() { _ = leader.Run(t.Context()) }() // Run never fails.
				w.write(&decide.FreezeRequest{})
				time.Sleep(30 * time.Second)
				synctest.Wait()
				slices.Sort(got)
				// Alerts are repeated over HTTP, but an email must be sent only once.
				got = slices.CompactFunc(got, func(a, b string) bool { return a == b && !strings.Contains(a, "@") })
				want := []string{tt.by + " 127.0.0.1:9093 Bearer token", tt.by + " chat.example.net", tt.by + " soc@example.net"}
				if diff := cmp.Diff(want, got); diff != "" {
					t.Errorf("deliveries (-want +got):\n%s", diff)
				}
				all := peers.Settings()
				all["n1"] = &pb.GetSettingsResponse{Receivers: leader.Receivers()}
				gaps := SettingsGaps(all)
				if (tt.gap == "") != (len(gaps) == 0) || slices.ContainsFunc(gaps, func(a *pb.Advice) bool {
					return a.GetKind() != tt.gap || !slices.Equal(a.GetNames(), []string{"n1"}) || !strings.Contains(a.GetText(), "go through n2")
				}) {
					t.Errorf("SettingsGaps() = %v, want advice of kind %q about n1", gaps, tt.gap)
				}
			})
		})
	}
}

// TestRelayedAlertsAreValidOnReceiversClock checks that every version of an alert that the leader sends
// through another node is valid, whichever of the two has a wrong clock. The leader has reached the
// receiver itself before, and the other node knows nothing of the leader's clock.
func TestRelayedAlertsAreValidOnReceiversClock(t *testing.T) {
	t.Parallel()
	for name, off := range map[string]map[string]time.Duration{
		"slow leader": {"n1": -time.Hour}, "fast leader": {"n1": time.Hour}, "slow relay": {"n2": -time.Hour},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := newFixture(t)
			p := &pager{alerts: map[string]Alert{}}
			newRouter := func(node string, post transportFunc, peers Peers) *Router {
				return NewRouter(Config{Cluster: "lab", Node: node, Receivers: []Receiver{Alertmanager("http://pager", "")}}, Deps{
					Cluster: w.Node(node), Unready: func() []string { return nil }, Traffic: w.store, Logger: slog.New(slog.DiscardHandler),
					Client: &http.Client{Transport: post}, Now: func() time.Time { return wallclock.Shift(time.Now(), off[node]) },
				}, peers, nil)
			}
			relay := newRouter("n2", func(req *http.Request) (*http.Response, error) {
				resp, err := p.RoundTrip(req)
				// The relay itself learns the receiver's clock only from the first response.
				if left := time.Until(p.alerts[Heartbeat].EndsAt); off["n2"] == 0 && (left <= 0 || left > alertTTL) {
					t.Errorf("a relayed heartbeat ends in %v, want about %v", left, heartbeatTTL)
				}
				return resp, err
			}, onePeer{})
			cutOff := false
			n := newRouter("n1", func(req *http.Request) (*http.Response, error) {
				if cutOff {
					return nil, errors.New("connection refused")
				}
				return p.RoundTrip(req)
			}, onePeer{relay}).Notifier()
			n.evaluateAndSend(t.Context(), n.deps.Now())
			cutOff = true
			w.write(&decide.FreezeRequest{})
			for range 2 { // The alert about the receiver's clock ends with the second evaluation.
				n.evaluateAndSend(t.Context(), n.deps.Now())
			}
			p.wantFiring(t, "through the relay", Heartbeat, "TidegatePoliciesStopped")
			off["n1"] = 0
			w.write(&decide.UnfreezeRequest{})
			n.evaluateAndSend(t.Context(), n.deps.Now())
			p.wantFiring(t, "after the leader's clock is corrected", Heartbeat)
		})
	}
}

func TestLastingGapRaisesAlert(t *testing.T) {
	t.Parallel()
	gaps := SettingsGaps(map[string]*pb.GetSettingsResponse{
		"n1": {Digests: map[string]string{"snmp": "a", "mail": "m"}},
		"n2": {Digests: map[string]string{"snmp": "b", "mail": "m"}},
		"n3": {Digests: map[string]string{"mail": "m"}},
	})
	const want = "The setting snmp must be the same on all nodes, but has one value on n1; another value on n2; none on n3."
	if len(gaps) != 1 || gaps[0].GetText() != want {
		t.Fatalf("SettingsGaps() = %v, want %q", gaps, want)
	}
	w := newFixture(t)
	n := New(Config{Node: "n1"}, Deps{
		Cluster: w.Node("n1"), Unready: func() []string { return nil }, Traffic: w.store, LastingGaps: func() []string { return []string{want} },
	})
	if alerts := n.collectAlerts(time.Now()); !slices.ContainsFunc(alerts, func(a Alert) bool { return a.Annotations["description"] == want }) {
		t.Errorf("alerts = %v, want one that describes the gap", alerts)
	}
}

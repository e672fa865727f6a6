package node

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/tidegate/tidegate/api"
	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/api/auth/pki"
	"github.com/tidegate/tidegate/bgp/remote"
	"github.com/tidegate/tidegate/bgp/wanted"
	"github.com/tidegate/tidegate/controller"
	speakerv1 "github.com/tidegate/tidegate/proto/tidegate/speaker/v1"
)

func singleNodeConfig(t *testing.T) Config {
	t.Helper()
	return Config{
		Node: "solo", DataDir: filepath.Join(t.TempDir(), "data"), API: "127.0.0.1:0", HTTP: "127.0.0.1:0",
		BGP: BGP{ASN: 65001, RouterID: netip.MustParseAddr("192.0.2.1")}, Cluster: Cluster{Name: DefaultCluster},
	}
}

// startNode starts a node. It returns the node's addresses and a function that stops the node and
// returns the result of Run.
func startNode(t *testing.T, cfg Config) (Addresses, func() error) {
	t.Helper()
	up := make(chan Addresses, 1)
	n, err := New(cfg, Deps{Logger: slog.New(slog.DiscardHandler), Version: "test", Listening: func(a Addresses) { up <- a }})
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() { ended <- n.Run(ctx) }()
	stop := func() error {
		cancel()
		return <-ended
	}
	select {
	case a := <-up:
		t.Cleanup(cancel)
		return a, stop
	case err := <-ended:
		cancel()
		t.Fatalf("the node exited during startup: %v", err)
		return Addresses{}, nil
	}
}

// getUntilStatus requests url until the response has the given status code, and returns the body.
// It has no timeout of its own.
func getUntilStatus(t *testing.T, url string, status int) string {
	t.Helper()
	tick := time.NewTicker(10 * time.Millisecond)
	defer tick.Stop()
	for {
		req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, url, http.NoBody)
		if err != nil {
			t.Fatal(err)
		}
		r, err := http.DefaultClient.Do(req)
		if err != nil {
			t.Fatal(err)
		}
		body, err := io.ReadAll(r.Body)
		r.Body.Close()
		if err != nil {
			t.Fatal(err)
		}
		if r.StatusCode == status {
			return string(body)
		}
		<-tick.C
	}
}

// TestStandaloneNodeServesAndCreatesCertificates checks that a node without a cluster becomes
// ready, serves its HTTP endpoints, and creates certificates that survive a restart. A second node
// on the same data directory must fail with ErrLocked.
func TestStandaloneNodeServesAndCreatesCertificates(t *testing.T) {
	cfg := singleNodeConfig(t)
	at, stop := startNode(t, cfg)
	if got := getUntilStatus(t, "http://"+at.HTTP+"/readyz", http.StatusOK); got != "ready\n" {
		t.Errorf("GET /readyz = %q, want \"ready\\n\"", got)
	}
	if got := getUntilStatus(t, "http://"+at.HTTP+"/livez", http.StatusOK); got != "alive\n" {
		t.Errorf("GET /livez = %q, want \"alive\\n\"", got)
	}
	if got := getUntilStatus(t, "http://"+at.HTTP+"/metrics", http.StatusOK); !strings.Contains(got, "tidegate_applied_index") || !strings.Contains(got, "go_goroutines") {
		t.Errorf("GET /metrics =\n%s\nwant tidegate_applied_index and go_goroutines", got)
	}
	tick := time.NewTicker(10 * time.Millisecond)
	defer tick.Stop()
	for kept := newRoster(cfg); kept.current.Load() == nil; kept.load() {
		// The node saves the roster for its speaker.
		<-tick.C
	}
	dirs := cfg.OwnPKIDirs()
	for dir, want := range map[string]string{dirs.Node: "member/solo", dirs.Admin: "admin/admin", dirs.Operator: "operator/operator", dirs.Detector: "detector/detector"} {
		id, cluster, err := auth.FilesIn(dir).Identity()
		if err != nil || id.String() != want || cluster != DefaultCluster {
			t.Errorf("%s: identity %s of %q, %v; want %s", dir, id, cluster, err, want)
		}
	}

	t.Run("a second process on the data directory", func(t *testing.T) {
		n, err := New(cfg, Deps{Logger: slog.New(slog.DiscardHandler)})
		if err != nil {
			t.Fatal(err)
		}
		if err := n.Run(t.Context()); !errors.Is(err, controller.ErrLocked) {
			t.Errorf("Run() = %v, want ErrLocked", err)
		}
	})
	if err := stop(); err != nil {
		t.Fatalf("stop() = %v, want nil", err)
	}

	t.Run("the same certificates after a restart", func(t *testing.T) {
		before, err := os.ReadFile(auth.FilesIn(dirs.Operator).Cert)
		if err != nil {
			t.Fatal(err)
		}
		_, stop := startNode(t, cfg)
		if err := stop(); err != nil {
			t.Fatal(err)
		}
		after, err := os.ReadFile(auth.FilesIn(dirs.Operator).Cert)
		if err != nil {
			t.Fatal(err)
		}
		if diff := cmp.Diff(string(before), string(after)); diff != "" {
			t.Errorf("certificate (-before +after):\n%s", diff)
		}
	})
}

// TestRESTGatewayIsOffUnlessConfigured checks that the REST gateway listens only if rest.listen is
// set, and that it then accepts a client certificate from the node's own CA.
func TestRESTGatewayIsOffUnlessConfigured(t *testing.T) {
	cfg := singleNodeConfig(t)
	if at, stop := startNode(t, cfg); at.REST != "" {
		t.Errorf("without rest.listen: the gateway listens on %s, want no listener", at.REST)
	} else if err := stop(); err != nil {
		t.Fatal(err)
	}
	cfg.REST.Listen = "127.0.0.1:0"
	at, stop := startNode(t, cfg)
	client, _, _, err := auth.ClientTLS(auth.FilesIn(cfg.OwnPKIDirs().Operator))
	if err != nil {
		t.Fatal(err)
	}
	tr := &http.Transport{TLSClientConfig: client}
	defer tr.CloseIdleConnections()
	req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "https://"+at.REST+"/v1/cluster", http.NoBody)
	if err != nil {
		t.Fatal(err)
	}
	resp, err := (&http.Client{Transport: tr}).Do(req)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err != nil || resp.StatusCode != http.StatusOK || !strings.Contains(string(body), `"cluster":"tidegate"`) {
		t.Errorf("GET /v1/cluster = %d %s, %v; want 200 with the cluster name tidegate", resp.StatusCode, body, err)
	}
	if err := stop(); err != nil {
		t.Errorf("stop() = %v, want nil", err)
	}
}

// TestNodeStaysDrainedWithDamagedDrainFile checks that a node starts drained if the drain file
// exists, even if it is damaged, and reports that in its status, readiness and metrics until
// Resume. A stale speaker socket must not prevent the start.
func TestNodeStaysDrainedWithDamagedDrainFile(t *testing.T) {
	cfg := singleNodeConfig(t)
	if err := os.MkdirAll(cfg.DataDir, 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(cfg.drainFile(), []byte("{"), 0o600); err != nil {
		t.Fatal(err)
	}
	// Leave a stale socket file behind, as a killed speaker would.
	l, err := net.ListenUnix("unix", &net.UnixAddr{Name: cfg.SpeakerSocket(), Net: "unix"})
	if err != nil {
		t.Fatal(err)
	}
	l.SetUnlinkOnClose(false)
	l.Close()

	at, stop := startNode(t, cfg)
	c, err := remote.Dial(t.Context(), cfg.SpeakerSocket())
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	st, err := c.Status(t.Context(), &speakerv1.StatusRequest{})
	if err != nil || !strings.Contains(st.GetSpeaker().GetOut().GetTrouble(), "damaged") {
		t.Errorf("Status() = %v, %v; want a drain whose trouble mentions \"damaged\"", st, err)
	}
	if got := getUntilStatus(t, "http://"+at.HTTP+"/readyz", http.StatusServiceUnavailable); !strings.Contains(got, "out: all routes are withdrawn") {
		t.Errorf("GET /readyz = %q, want it to contain \"out: all routes are withdrawn\"", got)
	}
	tick := time.NewTicker(10 * time.Millisecond)
	defer tick.Stop()
	for !strings.Contains(getUntilStatus(t, "http://"+at.HTTP+"/metrics", http.StatusOK), "tidegate_bgp_out 1") {
		// The speaker exposes its metrics only once it runs.
		<-tick.C
	}
	if r, err := c.Resume(t.Context(), &speakerv1.ResumeRequest{}); err != nil || r.GetEnded() == nil {
		t.Errorf("Resume() = %v, %v; want the ended drain", r, err)
	}
	getUntilStatus(t, "http://"+at.HTTP+"/readyz", http.StatusOK)
	if err := stop(); err != nil {
		t.Fatal(err)
	}
	for _, path := range []string{cfg.drainFile(), cfg.SpeakerSocket()} {
		if _, err := os.Stat(path); !errors.Is(err, os.ErrNotExist) {
			t.Errorf("after the node stopped: Stat(%s) = %v, want ErrNotExist", path, err)
		}
	}
}

// TestSecondRunReturnsErrAlreadyRan checks that a Node cannot be run again after Run has returned.
func TestSecondRunReturnsErrAlreadyRan(t *testing.T) {
	n, err := New(singleNodeConfig(t), Deps{Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if err := n.Run(ctx); err != nil {
		t.Fatal(err)
	}
	if err := n.Run(ctx); !errors.Is(err, ErrAlreadyRan) {
		t.Errorf("second Run() = %v, want ErrAlreadyRan", err)
	}
}

// TestNewRejectsUnusableCertificatesAndSecrets checks that New fails if a certificate is missing or
// is for another node, role or cluster, or if a secret file is missing or empty.
func TestNewRejectsUnusableCertificatesAndSecrets(t *testing.T) {
	dir := t.TempDir()
	ca, err := pki.NewCA("demo")
	if err != nil {
		t.Fatal(err)
	}
	tlsFor := func(role auth.Role, name string, hosts ...string) TLSFiles {
		b, err := ca.Issue(role, name, hosts...)
		if err != nil {
			t.Fatal(err)
		}
		d := filepath.Join(dir, name)
		if err := b.Write(d, true); err != nil {
			t.Fatal(err)
		}
		f := auth.FilesIn(d)
		return TLSFiles{CA: f.CA, Cert: f.Cert, Key: f.Key}
	}
	empty := filepath.Join(dir, "empty")
	if err := os.WriteFile(empty, []byte("\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	rows := []struct {
		name   string
		change func(*Config)
		want   string
	}{
		{"files that are not there", func(c *Config) { c.TLS = TLSFiles{CA: "/nope/ca", Cert: "/nope/cert", Key: "/nope/key"} }, "/nope/cert"},
		{"the certificate of another node", func(c *Config) { c.TLS = tlsFor(auth.Member, "n2", "127.0.0.1") }, `names member/n2, but this node is "solo"`},
		{"the certificate of an operator", func(c *Config) { c.TLS = tlsFor(auth.Operator, "solo") }, "does not have the role member"},
		{"the certificate of another cluster", func(c *Config) { c.TLS, c.Cluster.Name = tlsFor(auth.Member, "solo", "127.0.0.1"), "other" }, `belongs to cluster "demo"`},
		{"a secret that is not there", func(c *Config) { c.Secrets = map[string]string{"md5": "/nope/secret"} }, `cannot read secret "md5"`},
		{"a secret that is empty", func(c *Config) { c.Secrets = map[string]string{"md5": empty} }, "is empty"},
	}
	for _, r := range rows {
		t.Run(r.name, func(t *testing.T) {
			cfg := singleNodeConfig(t)
			cfg.Cluster.Name = "demo"
			r.change(&cfg)
			_, err := New(cfg, Deps{Logger: slog.New(slog.DiscardHandler)})
			if err == nil || !strings.Contains(err.Error(), r.want) {
				t.Errorf("New() error = %v, want it to contain %q", err, r.want)
			}
		})
	}
}

// TestRunComponentsStopsInReverseOrder checks that when the context ends or a component fails,
// runComponents stops the running components from last to first and returns the failure, if any.
func TestRunComponentsStopsInReverseOrder(t *testing.T) {
	failure := errors.New("disk on fire")
	rows := []struct {
		name string
		fail string // name of the failing component; if empty, ctx is cancelled
		err  error
		want error
	}{
		{"the context ends", "", nil, nil},
		{"the middle one fails", "b", failure, failure},
		{"the last one fails", "c", failure, failure},
	}
	for _, r := range rows {
		t.Run(r.name, func(t *testing.T) {
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			// Components stop one at a time, so no lock is needed; -race verifies that.
			var stopped []string
			newComponent := func(name string) component {
				return component{name, func(ctx context.Context) error {
					if name == r.fail {
						return r.err
					}
					<-ctx.Done()
					stopped = append(stopped, name)
					return ctx.Err()
				}}
			}
			if r.fail == "" {
				cancel()
			}
			err := runComponents(ctx, []component{newComponent("a"), newComponent("b"), newComponent("c")})
			if !errors.Is(err, r.want) || (err == nil) != (r.want == nil) {
				t.Errorf("runComponents() = %v, want %v", err, r.want)
			}
			want := slices.DeleteFunc([]string{"c", "b", "a"}, func(s string) bool { return s == r.fail })
			if diff := cmp.Diff(want, stopped); diff != "" {
				t.Errorf("order of stopping (-want +got):\n%s", diff)
			}
		})
	}
}

// TestRunComponentsFailsIfOneReturnsEarly checks that it is an error if a component returns nil
// before it was asked to stop.
func TestRunComponentsFailsIfOneReturnsEarly(t *testing.T) {
	err := runComponents(t.Context(), []component{{"a", func(context.Context) error { return nil }}})
	if err == nil || err.Error() != "a stopped unexpectedly" {
		t.Errorf("runComponents() = %v, want the error \"a stopped unexpectedly\"", err)
	}
}

type fakeCluster struct {
	known  bool
	status controller.Status
}

func (f fakeCluster) Leader() (controller.Member, bool, bool) {
	return controller.Member{}, false, f.known
}
func (f fakeCluster) Status() controller.Status { return f.status }

// TestUnreadyExplainsWhyNodeIsNotReady checks the reasons that api.Unready gives for a node that
// has no leader, has not caught up, has stopped or is drained, and that it gives none for a ready
// node.
func TestUnreadyExplainsWhyNodeIsNotReady(t *testing.T) {
	good := controller.Status{Serving: true, CaughtUp: true}
	at := time.Date(2026, 11, 24, 3, 0, 0, 0, time.UTC)
	rows := []struct {
		name string
		c    fakeCluster
		out  *wanted.Out
		want []string
	}{
		{"ready", fakeCluster{true, good}, nil, nil},
		{"no leader", fakeCluster{false, good}, nil, []string{"no leader is known"}},
		{"behind", fakeCluster{true, controller.Status{Serving: true}}, nil, []string{"not caught up with a leader since startup"}},
		{"stopped", fakeCluster{true, controller.Status{CaughtUp: true, StoppedBecause: "entry 7 is unknown"}}, nil, []string{"not serving: entry 7 is unknown"}},
		{"drained", fakeCluster{true, good}, &wanted.Out{By: "root", Reason: "wrong rule", Since: at}, []string{
			"out: all routes are withdrawn from this node's sessions until tidegate speaker resume is run on it; requested by root at 2026-11-24T03:00:00Z: wrong rule",
		}},
		{"drained with a damaged record", fakeCluster{true, good}, &wanted.Out{Trouble: "it is damaged"}, []string{
			"out: all routes are withdrawn from this node's sessions until tidegate speaker resume is run on it: it is damaged",
		}},
	}
	for _, r := range rows {
		t.Run(r.name, func(t *testing.T) {
			if diff := cmp.Diff(r.want, api.Unready(r.c, &wanted.Status{Out: r.out})); diff != "" {
				t.Errorf("reasons (-want +got):\n%s", diff)
			}
		})
	}
}

// TestConfigCheckFlagsUnusableSettings checks the grades that Check gives to usable and unusable
// certificates, data directories, addresses and secrets, and that Check does not create the data
// directory.
func TestConfigCheckFlagsUnusableSettings(t *testing.T) {
	grades := func(fs []Finding) map[string]Grade {
		out := map[string]Grade{}
		for _, f := range fs {
			if out[f.What] != Bad {
				out[f.What] = f.Grade
			}
		}
		return out
	}
	dir := t.TempDir()
	secret := filepath.Join(dir, "secret")
	if err := os.WriteFile(secret, []byte("s3cret\n"), 0o644); err != nil {
		t.Fatal(err)
	}
	rows := []struct {
		name   string
		change func(*Config)
		what   string
		want   Grade
	}{
		{"certificates not yet generated", func(*Config) {}, "tls", Good},
		{"certificates that are not there", func(c *Config) { c.TLS = TLSFiles{CA: "/nope", Cert: "/nope", Key: "/nope"} }, "tls", Bad},
		{"a data directory not yet created", func(*Config) {}, "data_dir", Good},
		{"a data directory that is a file", func(c *Config) { c.DataDir = secret }, "data_dir", Bad},
		{"an address of another machine", func(c *Config) { c.API = "192.0.2.1:7400" }, "api", Bad},
		{"a local address of another machine", func(c *Config) { c.BGP.LocalAddress = netip.MustParseAddr("192.0.2.1") }, "bgp.local_address", Bad},
		{"an address for providers of another machine", func(c *Config) { c.BGP.UpstreamAddress = netip.MustParseAddr("192.0.2.1") }, "bgp.upstream_address", Bad},
		{"a secret that others can read", func(c *Config) { c.Secrets = map[string]string{"md5": secret} }, "secrets.md5", Caution},
		{"a secret that is not there", func(c *Config) { c.Secrets = map[string]string{"md5": "/nope"} }, "secrets.md5", Bad},
	}
	for _, r := range rows {
		t.Run(r.name, func(t *testing.T) {
			cfg := singleNodeConfig(t)
			r.change(&cfg)
			found := Check(cfg, time.Now())
			if got := grades(found)[r.what]; got != r.want {
				t.Errorf("grade of %s = %q, want %q; findings: %v", r.what, got, r.want, found)
			}
			if info, err := os.Stat(cfg.DataDir); err == nil && info.IsDir() {
				t.Error("Check created the data directory, want it left absent")
			}
		})
	}
}

package integration_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/tidegate/tidegate/integration/routers"
)

// deployment is a cluster on loopback whose files come from `tidegate init --deploy`.
type deployment struct {
	t     *testing.T
	lab   *routers.Lab
	first byte // last octet of n1's address
	admin *cli
	nodes map[int]*routers.Process
}

func newDeployment(t *testing.T, first byte) *deployment {
	t.Helper()
	d := &deployment{t: t, lab: newLab(t, routers.NewLocal), first: first, nodes: map[int]*routers.Process{}}
	d.admin = &cli{t: t, lab: d.lab, servers: []string{d.address(1) + ":7400"}, tlsDir: filepath.Join(d.lab.Dir(), "site", "admin")}
	return d
}

func (d *deployment) address(n int) string { return ownLoopback(d.first + byte(n) - 1) }

// generate writes the files of n1 and the other given nodes.
func (d *deployment) generate(settings string, others ...int) {
	d.t.Helper()
	args := []string{
		"init", "--deploy", noProbes, "--dir", filepath.Join(d.lab.Dir(), "site"), "--settings", writeFile(d.t, d.lab, "settings.yaml", settings),
		"--name", "n1", "--asn", "65001", "--address", d.address(1),
	}
	for _, n := range others {
		args = append(args, "--member", fmt.Sprintf("n%d=%s", n, d.address(n)))
	}
	d.admin.mustRun(args...)
}

// install starts a node on a fresh machine, which has only the generated files, less the given ones.
func (d *deployment) install(n int, without ...string) {
	d.t.Helper()
	name := fmt.Sprint("n", n)
	dir, err := os.MkdirTemp(d.lab.Dir(), name)
	if err == nil {
		err = os.CopyFS(dir, os.DirFS(filepath.Join(d.lab.Dir(), "site", name)))
	}
	file := filepath.Join(dir, "node.yaml")
	text, readErr := os.ReadFile(file)
	// The nodes share one file system. Their speakers end with them, as on a machine that is lost.
	text = []byte(strings.Replace(string(text), "/var/lib/tidegate", "data\nspeaker: {process: in-process}", 1))
	err = errors.Join(err, readErr, os.WriteFile(file, text, 0o600))
	for _, name := range without {
		err = errors.Join(err, os.Remove(filepath.Join(dir, name)))
	}
	if err == nil {
		d.nodes[n], err = d.lab.Start(filepath.Base(dir), binary, "serve", "--config", file)
	}
	if err != nil {
		d.t.Fatal(err)
	}
}

// await waits until a command succeeds at node n, and prints all the given texts.
func (d *deployment) await(n int, command string, texts ...string) {
	d.t.Helper()
	eventually(d.t, fmt.Sprintf("tidegate %s at n%d prints %q", command, n, texts), func(context.Context) error {
		r := d.admin.run(append(strings.Fields(command), "--server", d.address(n)+":7400")...)
		out := strings.Join(strings.Fields(r.Stdout), " ")
		for _, text := range texts {
			if !strings.Contains(out, text) {
				r.Code = max(r.Code, 1)
			}
		}
		if r.Code != 0 {
			return errors.New(out + r.Stderr)
		}
		return nil
	})
}

// TestEveryLeaderAlertsTheSameReceiver lets a node without receivers lead, and then one that lacks the
// receiver's secret.
func TestEveryLeaderAlertsTheSameReceiver(t *testing.T) {
	t.Parallel()
	var freezes atomic.Int32
	receiver := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if body, _ := io.ReadAll(r.Body); r.Header.Get("Authorization") != "Bearer right" {
			w.WriteHeader(http.StatusUnauthorized)
		} else if strings.Contains(string(body), "TidegatePoliciesStopped") {
			freezes.Add(1)
		}
	}))
	t.Cleanup(receiver.Close)
	d := newDeployment(t, 21)
	d.generate("", 2, 3)
	d.install(2)
	writeFile(t, d.lab, "token", "right")
	d.generate(fmt.Sprintf("secrets: {am: token}\nalerts: {alertmanager: [%q], token: am}", receiver.URL), 2, 3)
	d.install(1)
	d.install(3, "token")

	d.await(2, "cluster status", "is missing on n2. Its alerts go through n1.", `Node n3 cannot deliver`, `its secret "am" could not be read`)
	d.await(1, "cluster transfer --to n2 --reason test")
	d.admin.mustRun("cluster", "freeze", "--reason", "test")
	eventually(t, "the alert of the leader n2 arrives", func(context.Context) error {
		if freezes.Load() == 0 {
			return errors.New("no alert has arrived")
		}
		return nil
	})
	d.await(1, "cluster transfer --to n3 --reason test")
	d.await(1, "cluster test-alert -o json", `"node": "n3"`)
}

// TestClusterWithoutPoliciesShowsDefaultsAndExportsModes checks what a new cluster answers to a
// detector, and that the command line exports a mode that a command has set.
func TestClusterWithoutPoliciesShowsDefaultsAndExportsModes(t *testing.T) {
	t.Parallel()
	d := newDeployment(t, 31)
	d.generate("")
	d.install(1)
	d.await(1, "apply -f "+writeFile(t, d.lab, "a.yaml", "kind: Customer\nid: a\nofficial: [203.0.113.0/24]\n---\n"+
		"{kind: Router, name: r, address: "+d.address(2)+", asn: 65001, group: edge, profile: bird, validation: ibgp-9117, max_prefix: 100}"))
	detector := filepath.Join(d.lab.Dir(), "detector")
	d.admin.mustRun("pki", "issue", "detector/other", "--dir", filepath.Join(d.lab.Dir(), "site", "pki"), "--out", detector)
	d.await(1, "signal send --attack a --vector ntp_amplification --target 203.0.113.10 --bps 2e9 --tls-dir "+detector,
		"there is no policy yet", "the default policy default-", "dst 203.0.113.10/32 proto udp sport 123")
	d.await(1, "mitigation list", "No mitigations")

	d.await(1, "detector live a --yes --reason test")
	export := d.admin.mustRun("document", "list", "-o", "yaml")
	rebuilt := newDeployment(t, 35)
	rebuilt.generate("")
	rebuilt.install(1)
	rebuilt.await(1, "cluster status")
	rebuilt.admin.mustRun("apply", "-f", writeFile(t, rebuilt.lab, "export.yaml", export))
	if got := rebuilt.admin.mustRun("document", "list", "-o", "yaml"); got != export || !strings.Contains(got, "live_customers") {
		t.Errorf("the rebuilt cluster exports\n%s\nwant the live customer, as in\n%s", got, export)
	}
}

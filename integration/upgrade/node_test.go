package upgrade

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"
)

// waitTimeout limits each wait in these tests.
const waitTimeout = 30 * time.Second

// releasePrograms returns the programs of the last release.
func releasePrograms(t *testing.T) Programs {
	t.Helper()
	p, err := Build(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	return p
}

// currentBinary returns the path of the program under test. It builds one unless $TIDEGATE_BIN is
// set.
func currentBinary(t *testing.T) string {
	t.Helper()
	if file := os.Getenv("TIDEGATE_BIN"); file != "" {
		return file
	}
	file := filepath.Join(t.TempDir(), "tidegate")
	if err := runInDir(t.Context(), ".", "go", "build", "-trimpath", "-buildvcs=false", "-o", file, "../../cmd/tidegate"); err != nil {
		t.Fatal(err)
	}
	return file
}

// node is a running single-node cluster. Its certificates are in dir/data/pki.
type node struct {
	t                    *testing.T
	dir, api, http, rest string
	cmd                  *exec.Cmd
	stdin                []byte // the input of commands
}

const nodeFile = `node: n1
data_dir: data
api: %s
http: %s
bgp: {asn: 65001, router_id: 192.0.2.251, local_address: 127.0.0.1}
speaker: {process: %s}
secrets: {alertmanager-token: alertmanager-token}
rest:
  listen: %s
  webhooks:
    - {name: alertmanager, kind: alertmanager, source: prometheus, auth: bearer, secret: alertmanager-token}
`

const webhookToken = "token-of-the-alertmanager"

// startNode runs program as a node in dir, which may already contain data, and waits until it is
// ready. The argument speaker is the value of the setting speaker.process.
func startNode(t *testing.T, program, dir, speaker string) *node {
	t.Helper()
	n := &node{t: t, dir: dir, api: freePort(t), http: freePort(t), rest: freePort(t)}
	err := errors.Join(os.WriteFile(filepath.Join(dir, "alertmanager-token"), []byte(webhookToken), 0o600),
		os.WriteFile(filepath.Join(dir, "node.yaml"), fmt.Appendf(nil, nodeFile, n.api, n.http, speaker, n.rest), 0o600))
	if err != nil {
		t.Fatal(err)
	}
	n.start(program, "serve", "--config", "node.yaml")
	n.awaitStatusOK("/readyz")
	return n
}

// start runs program in the node's directory until the test ends.
func (n *node) start(program string, args ...string) {
	t := n.t
	t.Helper()
	var log bytes.Buffer
	n.cmd = exec.Command(program, args...)
	n.cmd.Dir = n.dir
	n.cmd.Stdout, n.cmd.Stderr = &log, &log
	n.cmd.WaitDelay = time.Second // a child may still hold the pipe
	if err := n.cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		n.stop()
		if t.Failed() {
			t.Logf("%s %s:\n%s", program, args[0], log.String())
		}
	})
}

// awaitStatusOK waits until a path of the node's HTTP listener has the status 200.
func (n *node) awaitStatusOK(path string) {
	n.t.Helper()
	n.await("the status 200 for "+path, func() bool {
		r, err := http.Get("http://" + n.http + path)
		if err != nil {
			return false
		}
		_ = r.Body.Close() // The body is not read.
		return r.StatusCode == http.StatusOK
	})
}

// await polls until done returns true. The argument what describes the awaited condition.
func (n *node) await(what string, done func() bool) {
	n.t.Helper()
	for deadline := time.Now().Add(waitTimeout); !done(); pollDelay(n.t) {
		if time.Now().After(deadline) {
			n.t.Fatalf("waited %s for %s", waitTimeout, what)
		}
	}
}

// stop shuts the node down gracefully.
func (n *node) stop() {
	if n.cmd.ProcessState != nil {
		return
	}
	kill := time.AfterFunc(waitTimeout, func() { _ = n.cmd.Process.Kill() })
	_ = n.cmd.Process.Signal(os.Interrupt) // The process may already have exited.
	_ = n.cmd.Wait()
	if !kill.Stop() {
		n.t.Errorf("the node did not end within %s of SIGINT", waitTimeout)
	}
}

// kill ends the node without letting it save anything.
func (n *node) kill() {
	n.t.Helper()
	must(n.t, n.cmd.Process.Kill())
	_ = n.cmd.Wait() // The error only reports the signal.
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func pollDelay(t *testing.T) {
	t.Helper()
	select {
	case <-t.Context().Done():
		t.Fatal(t.Context().Err())
	case <-time.After(20 * time.Millisecond):
	}
}

// takenPorts holds the results of freePort. The kernel may offer a port again until its node has
// started.
var takenPorts sync.Map

func freePort(t *testing.T) string {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	if _, taken := takenPorts.LoadOrStore(l.Addr().String(), true); taken {
		return freePort(t)
	}
	return l.Addr().String()
}

// runCLI runs program with the certificate of a role, and returns its exit code and output.
func (n *node) runCLI(program, role string, args ...string) (code int, stdout []byte) {
	n.t.Helper()
	ctx, cancel := context.WithTimeout(n.t.Context(), waitTimeout)
	defer cancel()
	cmd := exec.CommandContext(ctx, program, args...)
	cmd.Dir = n.dir
	cmd.Stdin = bytes.NewReader(n.stdin)
	cmd.Env = append(os.Environ(), "TIDEGATE_SERVER="+n.api, "TIDEGATE_TLS_DIR="+filepath.Join(n.dir, "data", "pki", role))
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if code = cmd.ProcessState.ExitCode(); err != nil && code < 1 {
		n.t.Fatalf("%s %q: %v", program, args, err)
	}
	if code != 0 {
		n.t.Logf("%q: exit code %d: %s", args, code, strings.TrimSpace(stderr.String()))
	}
	return code, out
}

// mustRunCLI runs a command and returns its output. It fails the test if the command fails.
func (n *node) mustRunCLI(program, role, command string) []byte {
	n.t.Helper()
	code, out := n.runCLI(program, role, strings.Fields(command)...)
	if code != 0 {
		n.t.Fatalf("%s: exit code %d, want 0; output: %s", command, code, out)
	}
	return out
}

func (n *node) writeFile(name string, text []byte) {
	n.t.Helper()
	if err := os.WriteFile(filepath.Join(n.dir, name), text, 0o600); err != nil {
		n.t.Fatal(err)
	}
}

// readJSON runs a command as an operator with JSON output, and decodes the result.
func readJSON[T any](n *node, program, command string) (out T) {
	n.t.Helper()
	if err := json.Unmarshal(n.mustRunCLI(program, "operator", command+" -o json"), &out); err != nil {
		n.t.Fatal(err)
	}
	return out
}

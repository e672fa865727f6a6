package demo

import (
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"text/template"

	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/api/auth/pki"
)

// clusterName is the cluster name in the demo's certificates and node configurations.
const clusterName = "demo"

// These are the AS numbers of the nodes and of the edge router. They differ, so the sessions use
// eBGP.
const (
	nodeASN   = 65001
	routerASN = 65010
)

// process is a child process of the demo.
type process struct {
	name string // name for messages
	args []string
	log  string

	// mu guards the fields below.
	mu     sync.Mutex
	cmd    *exec.Cmd
	ended  chan struct{} // closed when cmd has exited
	killed bool          // true if the demo killed it
}

// member is one node of the demo's cluster, with its process and addresses.
type member struct {
	process
	ID, Host, API, HTTP, Raft, Web string
	RouterID                       string
	file                           string
}

// lab manages the demo's child processes and their files: certificates, configuration files, data
// directories and logs.
type lab struct {
	dir        string
	executable string
	members    []*member
	collector  *collector
	// onUnexpectedExit is called when a child process exits without having been killed by the demo.
	onUnexpectedExit func(*process)
}

const nodeConfigTemplate = `# Made by tidegate demo.
node: {{.Self.ID}}
data_dir: {{.Self.ID}}/data
api: {{.Self.API}}
http: {{.Self.HTTP}}
tls: {ca: {{.Self.ID}}/tls/ca.pem, cert: {{.Self.ID}}/tls/cert.pem, key: {{.Self.ID}}/tls/key.pem}
desk: {listen: "{{.Self.Web}}"}
# The reported attacks of the demo have no flows to derive signatures from.
flows: {collector: {url: "{{.Collector}}"}, refine: false}
speaker: {process: in-process}
bgp: {asn: {{.ASN}}, router_id: {{.Self.RouterID}}}
cluster:
  name: {{.Cluster}}
  raft: {{.Self.Raft}}
  timing: lan
  members:
{{- range .Members}}
    - {id: {{.ID}}, raft: "{{.Raft}}", api: "{{.API}}"}
{{- end}}
`

// newLab creates a temporary directory with the configuration files and certificates of three
// nodes, the collector and the clients. It starts no process.
func newLab(parent, executable string, died func(*process)) (*lab, error) {
	dir, err := os.MkdirTemp(parent, "tidegate-demo-")
	if err != nil {
		return nil, fmt.Errorf("cannot create a directory for the demo: %w", err)
	}
	l := &lab{dir: dir, executable: executable, onUnexpectedExit: died}
	if err := l.writeFiles(); err != nil {
		return nil, errors.Join(err, os.RemoveAll(dir))
	}
	return l, nil
}

// writeFiles chooses the addresses of the nodes and the collector, and writes all configuration
// files and certificates.
func (l *lab) writeFiles() error {
	for i := range 3 {
		m := &member{ID: fmt.Sprintf("n%d", i+1), Host: loopbackAddress(i), RouterID: fmt.Sprintf("10.0.0.%d", i+1)}
		ports, err := freePorts(m.Host, 4)
		if err != nil {
			return err
		}
		m.API = ports[0]
		m.HTTP = ports[1]
		m.Raft = ports[2]
		m.Web = ports[3]
		m.file, m.log = filepath.Join(l.dir, m.ID+".yaml"), filepath.Join(l.dir, m.ID+".log")
		m.name, m.args = "node "+m.ID, []string{"serve", "--config", m.file}
		l.members = append(l.members, m)
	}
	ca, err := pki.NewCA(clusterName)
	if err != nil {
		return err
	}
	if l.collector, err = l.newCollector(ca, loopbackAddress(len(l.members))); err != nil {
		return err
	}
	tmpl := template.Must(template.New("node").Parse(nodeConfigTemplate))
	for _, m := range l.members {
		if err := issueCertificate(ca, filepath.Join(l.dir, m.ID, "tls"), auth.Member, m.ID, m.Host); err != nil {
			return err
		}
		var b strings.Builder
		err := tmpl.Execute(&b, map[string]any{"Self": m, "Members": l.members, "ASN": nodeASN, "Cluster": clusterName, "Collector": l.collector.url})
		if err == nil {
			err = os.WriteFile(m.file, []byte(b.String()), 0o600)
		}
		if err != nil {
			return fmt.Errorf("cannot write the configuration of %s: %w", m.ID, err)
		}
	}
	for _, who := range []auth.Role{auth.Admin, auth.Operator, auth.Detector} {
		if err := issueCertificate(ca, l.tlsDir(who), who, principalName(who)); err != nil {
			return err
		}
	}
	return nil
}

// principalName returns the name in the demo's client certificate for a role.
func principalName(r auth.Role) string {
	switch r {
	case auth.Detector:
		return "flowmon"
	case auth.Operator:
		return "alice"
	default:
		return "root"
	}
}

func issueCertificate(ca *pki.CA, dir string, role auth.Role, name string, hosts ...string) error {
	b, err := ca.Issue(role, name, hosts...)
	if err != nil {
		return err
	}
	return b.Write(dir, false)
}

func (l *lab) tlsDir(r auth.Role) string { return filepath.Join(l.dir, string(r)) }

// apiAddresses returns the API addresses of the nodes.
func (l *lab) apiAddresses() []string {
	var out []string
	for _, m := range l.members {
		out = append(out, m.API)
	}
	return out
}

// loopbackAddress returns a separate loopback address for the i-th process. It falls back to
// 127.0.0.1 on systems that have no other loopback address.
func loopbackAddress(i int) string {
	host := fmt.Sprintf("127.0.0.%d", 11+i)
	if l, err := net.Listen("tcp", net.JoinHostPort(host, "0")); err == nil {
		_ = l.Close() // the listener only tested whether the address is usable
		return host
	}
	return "127.0.0.1"
}

// freePorts returns n free TCP addresses (host:port) on host. It closes the ports again so that a
// child process can listen on them. They are unlikely to be taken meanwhile, because outgoing
// connections use 127.0.0.1 and nothing else uses host.
func freePorts(host string, n int) (out []string, err error) {
	for range n {
		l, err := net.Listen("tcp", net.JoinHostPort(host, "0"))
		if err != nil {
			return nil, fmt.Errorf("cannot find a free port on %s: %w", host, err)
		}
		defer l.Close() //nolint:errcheck // held until all are found, so that they differ
		out = append(out, l.Addr().String())
	}
	return out, nil
}

// startProcess starts the child process m and appends its output to its log file.
func (l *lab) startProcess(m *process) error {
	f, err := os.OpenFile(m.log, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return fmt.Errorf("cannot open the log of %s: %w", m.name, err)
	}
	c := exec.Command(l.executable, m.args...)
	c.Stdout, c.Stderr = f, f
	tieToParent(c)
	err = c.Start()
	if cerr := f.Close(); err == nil {
		err = cerr // the child has its own descriptor
	}
	if err != nil {
		return fmt.Errorf("cannot start %s: %w", m.name, err)
	}
	ended := make(chan struct{})
	m.mu.Lock()
	m.cmd = c
	m.ended = ended
	m.killed = false
	m.mu.Unlock()
	go func() {
		_ = c.Wait() // only the exit matters, not the status
		close(ended)
		m.mu.Lock()
		killed := m.killed
		m.mu.Unlock()
		if !killed {
			l.onUnexpectedExit(m)
		}
	}()
	return nil
}

// kill sends SIGKILL to the process and waits until it has exited.
func (m *process) kill() {
	m.mu.Lock()
	c, ended := m.cmd, m.ended
	m.killed = true
	m.mu.Unlock()
	if c == nil {
		return
	}
	_ = c.Process.Kill() // it may have exited already
	<-ended
}

func (l *lab) memberByID(id string) *member {
	for _, m := range l.members {
		if m.ID == id {
			return m
		}
	}
	return nil
}

// close kills all child processes and removes the lab's directory. With keepLogs, it removes only
// the subdirectories, so that the configuration files and logs remain.
func (l *lab) close(keepLogs bool) error {
	l.collector.kill()
	for _, m := range l.members {
		m.kill()
	}
	if !keepLogs {
		return os.RemoveAll(l.dir)
	}
	var errs []error
	entries, err := os.ReadDir(l.dir)
	if err != nil {
		return err
	}
	for _, e := range entries {
		if e.IsDir() { // the subdirectories hold the keys and the data
			errs = append(errs, os.RemoveAll(filepath.Join(l.dir, e.Name())))
		}
	}
	return errors.Join(errs...)
}

// logTail returns the last n lines of the process's log.
func (m *process) logTail(n int) []string {
	b, err := os.ReadFile(m.log)
	if err != nil {
		return []string{err.Error()}
	}
	lines := strings.Split(strings.TrimRight(string(b), "\n"), "\n")
	return lines[max(0, len(lines)-n):]
}

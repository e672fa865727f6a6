//go:build slow

package integration_test

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/tidegate/tidegate/internal/incident/history"
	"github.com/tidegate/tidegate/internal/node"
)

// clusterPage is the guide that describes how nodes join and leave, and how to recover a lost
// cluster.
const clusterPage = "guide/cluster.md"

// pageCommand returns the arguments of the command in the code block of language lang in
// clusterPage, with the lab's addresses substituted.
func pageCommand(t *testing.T, lang string) []string {
	t.Helper()
	text := strings.ReplaceAll(docsExample(t, clusterPage, lang), "192.0.2.", "127.0.0.")
	var out []string
	for _, w := range regexp.MustCompile(`"[^"]*"|\S+`).FindAllString(text, -1) {
		out = append(out, strings.Trim(w, `"`))
	}
	return out[1:] // without the program's name
}

// TestClusterGuideJoinRemoveAndRestore runs the commands of docs/guide/cluster.md on real
// processes. A node joins, another is killed and removed, the whole cluster is restored from a
// backup, and finally one node is recovered without the others. The rule and the incident history
// must survive.
func TestClusterGuideJoinRemoveAndRestore(t *testing.T) {
	c := startCluster(t)
	const rule = "dst 203.0.113.10/32 => discard"
	c.as("operator").startMitigation("--target", "203.0.113.10", "--discard")
	c.waitTables([]string{rule}, c.members...)

	var incident string
	recorded := func(m *member) {
		t.Helper()
		eventually(t, m.id+" has the incident", func(context.Context) error {
			list := c.as("viewer").run("attack", "list", "--since", "1h", "--server", m.api).Stdout
			found := regexp.MustCompile(`(?m)^I[0-9a-f-]{24}`).FindAllString(list, -1)
			if len(found) != 1 || incident != "" && found[0] != incident {
				return fmt.Errorf("want one incident %s in\n%s", incident, list)
			}
			incident = found[0]
			return nil
		})
	}
	// The operator's mark on the incident is not part of the replicated state. A node gets it from
	// the leader's record, from the history of another node, or from the backup.
	marked := func(m *member) {
		t.Helper()
		recorded(m)
		eventually(t, m.id+" has the mark", func(context.Context) error {
			if shown := c.as("viewer").run("attack", "show", incident, "--server", m.api).Stdout; !strings.Contains(shown, "an exercise") {
				return fmt.Errorf("attack show printed\n%s\nwant it to contain \"an exercise\"", shown)
			}
			return nil
		})
	}
	recorded(c.members[2])
	c.as("operator").mustRun("attack", "mark", incident, "--reason", "an exercise", "--server", c.members[2].api)
	marked(c.members[0])

	// The node n4 joins.
	n4 := newMember(4)
	c.mustRun("pki", "issue", "member/n4", "--dir", "authority", "--host", n4.address.String(), "--out", "n4/tls")
	// Use an in-process speaker. A separate one would survive the kill and keep announcing.
	n4.file = c.write("n4.yaml", strings.ReplaceAll(docsExample(t, clusterPage, "yaml"), "192.0.2.", "127.0.0.")+"speaker: {process: in-process}\n")
	c.start(n4)
	eventually(t, "n4 joins", func(context.Context) error {
		if r := c.as("admin").run(pageCommand(t, "join")...); r.Code != 0 {
			return fmt.Errorf("exit code %d: %s", r.Code, r.Stderr)
		}
		return nil
	})
	status := func() string { return c.as("viewer").run("cluster", "status").Stdout }
	shows := func(what, pattern string) {
		t.Helper()
		eventually(t, what, func(context.Context) error {
			if got := status(); !regexp.MustCompile(pattern).MatchString(got) {
				return fmt.Errorf("cluster status printed\n%s\nwant a match for %q", got, pattern)
			}
			return nil
		})
	}
	shows("n4 is a voter", `(?m)^n4 +(follower|leader) `)

	// The node n3 is killed and removed.
	c.members[2].process.Kill()
	shows("n3 is unreachable", `(?m)^n3 .*does not answer`)
	c.as("admin").mustRun(pageCommand(t, "remove")...)
	if got := status(); strings.Contains(got, "\nn3 ") {
		t.Errorf("after cluster remove: cluster status printed\n%s\nwant no row for n3", got)
	}
	// Check only the witness router, which accepts any neighbour. The other routers are not
	// configured for n4.
	all := c.routers
	c.routers = all[len(all)-1:]
	c.waitTables([]string{rule}, c.members[0], c.members[1], n4)
	c.routers = all
	marked(n4)
	c.as("admin").mustRun(pageCommand(t, "transfer")...)
	c.as("admin").mustRun(pageCommand(t, "finalize")...)
	// All nodes are killed after a backup. Then n1 to n3 lose their incident history and are
	// restored from the backup, whose members include n4 instead of n3.
	c.as("admin").mustRun(pageCommand(t, "backup")...)

	for _, m := range []*member{c.members[0], c.members[1], n4} {
		m.process.Kill()
	}
	// The function "on" returns a command of the guide, with the configuration file and the name of
	// the node m substituted.
	on := func(m *member, lang string) []string {
		args := pageCommand(t, lang)
		for i, a := range args {
			switch a {
			case "/etc/tidegate/node.yaml":
				args[i] = m.file
			case "n1":
				args[i] = m.id
			}
		}
		return args
	}
	for _, m := range c.members {
		cfg, err := node.ReadConfig(m.file)
		if err == nil {
			err = os.Remove(filepath.Join(cfg.DataDir, history.FileName))
		}
		if err != nil {
			t.Fatal(err)
		}
		c.mustRun(append(on(m, "restore"), "--members", "config")...)
	}
	for _, m := range c.members {
		c.start(m)
	}
	c.waitSessions(c.members...)
	marked(c.members[1])
	c.waitTables([]string{rule}, c.members...)

	for _, m := range c.members {
		m.process.Kill()
	}
	// The node n2 is recovered alone. It must announce the rule and accept a new mitigation.
	survivor := c.members[1]
	c.mustRun(on(survivor, "recover")...)
	c.start(survivor)
	c.waitTables([]string{rule}, survivor)
	c.as("operator").startMitigation("--target", "203.0.113.11", "--discard")
}

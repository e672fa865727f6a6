package faults

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/tidegate/tidegate/integration/routers"
	"github.com/tidegate/tidegate/internal/lib/atomicfile"
	"github.com/tidegate/tidegate/internal/lib/sleep"
)

const (
	// minNodes and maxNodes bound the size of the cluster between two steps.
	minNodes, maxNodes = 3, 5
	// nameReuseDelay is the time after which the guide lets a removed node's name be used again.
	nameReuseDelay = 15 * time.Second
	// wrongElectionTime is the time allowed for an election that must not succeed. It covers several
	// election timeouts.
	wrongElectionTime = 10 * time.Second
)

// step is something that an operator does to a cluster, or that happens to it.
type step struct {
	name string
	do   func(*Life, context.Context) error
	// impossible is true if the cluster's current state rules the step out.
	impossible bool
	// onRelease is true if the step is also taken before the upgrade. The others would only find
	// the faults of the last release.
	onRelease bool
}

// foundingSteps returns the steps with which a Life can begin.
func foundingSteps() []step {
	founding := func(together, onRelease bool) func(*Life, context.Context) error {
		return func(l *Life, ctx context.Context) error { return l.found(ctx, together, onRelease) }
	}
	return []step{
		{name: "found", do: founding(true, false)},
		{name: "grow", do: founding(false, false)},
		{name: "found-release", do: founding(true, true)},
		{name: "grow-release", do: founding(false, true)},
	}
}

// steps returns the steps for a cluster that exists.
func (l *Life) steps() []step {
	stepClock := func(offset time.Duration) func(*Life, context.Context) error {
		return func(l *Life, ctx context.Context) error { return l.stepClock(ctx, offset) }
	}
	return []step{
		{name: "add", do: (*Life).add, impossible: len(l.nodes) == maxNodes, onRelease: true},
		{name: "remove", do: (*Life).remove, impossible: len(l.nodes) == minNodes},
		{name: "replace", do: (*Life).replace},
		{name: "replace-dead", do: (*Life).replaceDead},
		{name: "empty", do: (*Life).empty},
		{name: "empty-in-outage", do: (*Life).emptyInOutage, impossible: len(l.nodes) != minNodes},
		{name: "reinstall", do: (*Life).reinstall},
		{name: "renumber", do: (*Life).renumber},
		{name: "fail-over", do: (*Life).failOver},
		{name: "back-up", do: (*Life).backUp},
		{name: "restore", do: (*Life).restore},
		{name: "recover", do: (*Life).recoverLast},
		{name: "upgrade", do: (*Life).upgrade, impossible: !l.onRelease, onRelease: true},
		{name: "finalize", do: (*Life).finalize, impossible: !l.unfinalized},
		{name: "renew", do: (*Life).renew},
		{name: "clock-ahead", do: stepClock(time.Hour), impossible: l.wrongClock != nil},
		{name: "clock-behind", do: stepClock(-time.Hour), impossible: l.wrongClock != nil},
		{name: "correct-clock", do: (*Life).correctClock, impossible: l.wrongClock == nil},
		{name: "lose-collector", do: (*Life).loseCollector},
	}
}

// found creates a cluster of three nodes. They either found it together, or two of them join the
// first.
func (l *Life) found(ctx context.Context, together, onRelease bool) (err error) {
	if l.onRelease = onRelease; onRelease {
		l.cli = l.cfg.Previous
	}
	if l.first, err = l.newMachine(l.newName(), labAddress(1)); err != nil {
		return err
	}
	l.nodes, l.adminDir = []*node{l.first}, filepath.Join(l.first.dir(), "admin")
	args := []string{"init", "--dir", l.first.dir(), "--name", l.first.id, "--asn", fmt.Sprint(nodeASN)}
	args = append(args, "--address", l.first.address.String(), "--exporter", labAddress(routerHost).String())
	for together && len(l.nodes) < minNodes {
		n, err := l.newMachine(l.newName(), l.freeAddress())
		if err != nil {
			return err
		}
		l.nodes, args = append(l.nodes, n), append(args, "--member", n.id+"="+n.address.String())
	}
	return inTurn(
		func() error { return l.localCommand(ctx, l.first, args...) },
		func() error { return each(l.nodes[1:], l.copyFiles) },
		func() error { return each(l.nodes, configureAlerts) },
		func() error { return each(l.nodes, func(n *node) error { return l.startMachine(ctx, n) }) },
		func() error { return l.awaitOneLeader(ctx) },
		func() error { return l.applyDocuments(ctx) },
		func() error { return l.growToMinimum(ctx) },
	)
}

// copyFiles moves the directory that init has written for the node to its machine.
func (l *Life) copyFiles(n *node) error {
	return os.Rename(filepath.Join(l.first.dir(), n.id), n.dir())
}

// configureAlerts appends the alert receiver to the node's config file.
func configureAlerts(n *node) error {
	return editFile(n.configFile, `\z`, fmt.Sprintf("alerts: {alertmanager: [\"http://%s\"]}\n", pagerAddress()))
}

// applyDocuments applies the default policies, the router and the customers.
func (l *Life) applyDocuments(ctx context.Context) error {
	policies, err := l.lab.Run(ctx, nil, l.cli, "policy", "defaults")
	if err != nil {
		return err
	}
	if err := os.WriteFile(filepath.Join(l.lab.Dir(), "documents.yaml"), []byte(policies.Stdout+lifeDocuments()), 0o600); err != nil {
		return err
	}
	return l.command(ctx, "apply", "-f", "documents.yaml", "--reason", "first inventory")
}

func (l *Life) growToMinimum(ctx context.Context) error {
	for len(l.nodes) < minNodes {
		if err := l.add(ctx); err != nil {
			return err
		}
	}
	return nil
}

// install has init write the files of a node, and starts the node on a new machine.
func (l *Life) install(ctx context.Context, id string, address netip.Addr) (*node, error) {
	n, err := l.newMachine(id, address)
	if err != nil {
		return nil, err
	}
	return n, inTurn(
		func() error {
			return l.localCommand(ctx, l.first, "init", "--dir", l.first.dir(), "--member", id+"="+address.String())
		},
		func() error { return l.copyFiles(n) },
		func() error {
			if l.onRelease { // The guide of the release leaves this to the operator.
				return configureAlerts(n)
			}
			return nil
		},
		func() error { return l.startMachine(ctx, n) },
	)
}

// addAs installs a node and joins it to the cluster.
func (l *Life) addAs(ctx context.Context, id string, address netip.Addr) error {
	n, err := l.install(ctx, id, address)
	if err == nil {
		err = l.join(ctx, n)
	}
	if err != nil {
		return err
	}
	l.nodes = append(l.nodes, n)
	// The output of init asks for the new node in the options of the first collector.
	options := filepath.Join(l.first.dir(), "flows.env")
	text, err := os.ReadFile(options)
	if err == nil && !strings.Contains(string(text), n.apiAddress()) {
		if err = editFile(options, `--server \S+`, "${0},"+n.apiAddress()); err == nil && slices.Contains(l.nodes, l.first) {
			err = l.restartCollector(ctx, l.first)
		}
	}
	if err != nil {
		return err
	}
	return l.awaitOneLeader(ctx)
}

func (l *Life) join(ctx context.Context, n *node) error {
	return l.command(ctx, "cluster", "join", n.id, n.apiAddress(), "--reason", "maintenance")
}

func (l *Life) add(ctx context.Context) error { return l.addAs(ctx, l.newName(), l.freeAddress()) }

// choose returns a random one of the nodes, which it makes the leader in half of the cases. The
// choice never depends on an election, so that a seed determines all steps.
func (l *Life) choose(ctx context.Context, nodes []*node) (*node, error) {
	n := nodes[l.rng.IntN(len(nodes))]
	if l.rng.IntN(2) == 0 {
		return n, nil
	}
	return n, l.makeLeader(ctx, n)
}

// makeLeader transfers the leadership to n. It repeats the command, because raft gives a transfer
// only one election timeout.
func (l *Life) makeLeader(ctx context.Context, n *node) error {
	err := await(ctx, n.id+" to lead", func(ctx context.Context) error {
		if s, err := n.status(ctx); err != nil || s.GetLeader() == n.id {
			return err
		}
		return l.command(ctx, "cluster", "transfer", "--to", n.id, "--reason", "maintenance")
	})
	if err != nil {
		return err
	}
	return l.awaitOneLeader(ctx)
}

func (l *Life) remove(ctx context.Context) error {
	n, err := l.choose(ctx, l.nodes)
	if err != nil {
		return err
	}
	return l.removeWorking(ctx, n)
}

// removeWorking removes a running node, which must withdraw its rules before its machine goes away.
func (l *Life) removeWorking(ctx context.Context, n *node) error {
	if err := l.command(ctx, "cluster", "remove", n.id, "--reason", "maintenance"); err != nil {
		return err
	}
	err := await(ctx, n.id+" to withdraw its rules", func(ctx context.Context) error {
		table, err := l.table(ctx)
		if i := slices.IndexFunc(table, func(s routers.Seen) bool { return s.From == n.address }); i >= 0 {
			return fmt.Errorf("BIRD has %v from it", table[i].Rule)
		}
		return err
	})
	if err != nil {
		return err
	}
	return l.discardMachine(ctx, n)
}

// replace replaces a working node, by adding the new one first.
func (l *Life) replace(ctx context.Context) error {
	n, err := l.choose(ctx, l.nodes)
	if err == nil {
		err = l.add(ctx)
	}
	if err != nil {
		return err
	}
	return l.removeWorking(ctx, n)
}

// replaceDead replaces a dead node, by removing it first. The new node may get its address and its
// name.
func (l *Life) replaceDead(ctx context.Context) error {
	n, err := l.choose(ctx, l.nodes)
	if err == nil {
		err = l.discardMachine(ctx, n)
	}
	if err == nil {
		err = l.command(ctx, "cluster", "remove", n.id, "--reason", "the machine is dead")
	}
	if err != nil {
		return err
	}
	id, address := l.newName(), l.freeAddress()
	if l.rng.IntN(2) == 0 && n != l.first {
		address = n.address
	}
	if l.rng.IntN(2) == 0 && n != l.first {
		id = n.id
		if err := sleep.For(ctx, nameReuseDelay); err != nil {
			return err
		}
	}
	return l.addAs(ctx, id, address)
}

// loseData kills the node's machine, and deletes the data of its node and its collector.
func (l *Life) loseData(n *node) error {
	if err := l.killMachine(n); err != nil {
		return err
	}
	l.cfg.Log("  %s loses its data", n.id)
	return os.Rename(filepath.Join(n.dir(), "data"), filepath.Join(n.dir(), fmt.Sprintf("lost-%d", len(l.attacks))))
}

// empty starts a node again without its data.
func (l *Life) empty(ctx context.Context) error {
	n, err := l.choose(ctx, l.nodes)
	if err == nil {
		err = l.loseData(n)
	}
	if err != nil {
		return err
	}
	return l.startMachine(ctx, n)
}

// emptyInOutage empties a node at the worst time. One node has missed some writes, and the only
// other node that has them is down when the two start.
func (l *Life) emptyInOutage(ctx context.Context) error {
	l.writeMu.Lock()
	defer l.writeMu.Unlock()
	order := l.rng.Perm(minNodes)
	behind := l.nodes[order[0]]
	emptied := l.nodes[order[1]]
	complete := l.nodes[order[2]]
	return inTurn(
		func() error { return l.stopNode(ctx, behind) },
		func() error { return l.writes.change(ctx, l.connections()) },
		func() error { return l.killController(complete) },
		func() error { return l.loseData(emptied) },
		func() error { return l.startMachine(ctx, emptied) },
		func() error { return l.startNode(ctx, behind) },
		func() error { return sleep.For(ctx, wrongElectionTime) },
		func() error { return l.startNode(ctx, complete) },
	)
}

// reinstall sets a member up again on a new machine, with files that init writes again. It needs no
// command to join.
func (l *Life) reinstall(ctx context.Context) error {
	old, err := l.choose(ctx, l.otherNodes(l.first))
	if err == nil {
		err = l.discardMachine(ctx, old)
	}
	if err != nil {
		return err
	}
	n, err := l.install(ctx, old.id, old.address)
	if err != nil {
		return err
	}
	l.nodes = append(l.nodes, n)
	return nil
}

// renumber changes a node's address.
func (l *Life) renumber(ctx context.Context) error {
	n, err := l.choose(ctx, l.nodes)
	if err != nil {
		return err
	}
	old, address := n.address, l.freeAddress()
	change := func(path string) error {
		return editFile(path, regexp.QuoteMeta(old.String())+`\b`, address.String())
	}
	issued := filepath.Join(l.lab.Dir(), fmt.Sprintf("issued-%d", len(l.attacks)))
	return inTurn(
		func() error { return l.stopNode(ctx, n) },
		func() error { return change(n.configFile) },
		func() error {
			return each(append(l.otherNodes(l.first), l.first), func(m *node) error { return change(filepath.Join(m.dir(), "flows.env")) })
		},
		func() error {
			l.exporter.setCollector(old, false)
			n.address = address
			return l.run(ctx, n, "sh", "-c", `ip address flush dev eth0 && ip address add "$0" dev eth0`, netip.PrefixFrom(address, subnetBits).String())
		},
		func() error {
			return l.pki(ctx, "issue", "member/"+n.id, "--host", address.String()+",127.0.0.1,localhost", "--out", issued)
		},
		func() error { return l.run(ctx, n, "cp", "-r", issued+"/.", filepath.Join(n.dir(), "tls")) },
		func() error { return l.startNode(ctx, n) },
		func() error { return l.join(ctx, n) },
		func() error { return each(l.nodes, func(m *node) error { return l.restartCollector(ctx, m) }) },
	)
}

// pki runs a `tidegate pki` command on the machine that has the certificate authority.
func (l *Life) pki(ctx context.Context, args ...string) error {
	return l.localCommand(ctx, l.first, slices.Concat([]string{"pki"}, args, []string{"--dir", filepath.Join(l.first.dir(), "pki")})...)
}

// failOver kills the leader, and starts it again once another node has taken a write.
func (l *Life) failOver(ctx context.Context) error {
	n, err := l.waitForLeader(ctx)
	if err != nil {
		return err
	}
	return inTurn(
		func() error { return l.killController(n) },
		func() error { return l.write(ctx) },
		func() error { return l.startNode(ctx, n) },
	)
}

// backup is a backup file, with what a restore must bring back.
type backup struct {
	file    string
	members string // as returned by memberList
	active  map[string]string
	attacks int // the number of attacks that had begun
}

// memberList returns the members as the lines of a config file.
func (l *Life) memberList() string {
	var lines []string
	for _, n := range l.nodes {
		lines = append(lines, fmt.Sprintf("    - {id: %s, raft: \"%s:7500\", api: %q}\n", n.id, n.address, n.apiAddress()))
	}
	slices.Sort(lines)
	return strings.Join(lines, "")
}

// backUp has a random node write a backup. It then revokes a token that is valid in the backup.
func (l *Life) backUp(ctx context.Context) error {
	l.writeMu.Lock()
	defer l.writeMu.Unlock()
	l.files++
	l.backup = &backup{file: fmt.Sprintf("backup-%d", l.files), members: l.memberList(), active: maps.Clone(l.writes.active), attacks: len(l.attacks)}
	token := "before-" + l.backup.file
	l.revoked = append(l.revoked, token)
	return inTurn(
		func() error {
			return l.command(ctx, "token", "create", token, "--role", "operator", "--lifetime", "24h", "--reason", "a script")
		},
		func() error { return await(ctx, "the writes on all nodes", l.checkMitigations) },
		func() error {
			return await(ctx, "the token on all nodes", func(ctx context.Context) error { return l.checkToken(ctx, token) })
		},
		func() error {
			return l.command(ctx, "cluster", "backup", l.backup.file, "--server", l.randomNode().apiAddress())
		},
		func() error { return l.command(ctx, "token", "revoke", token, "--reason", "it has leaked") },
		func() error { return await(ctx, "the revocation on all nodes", l.checkRevokedTokens) },
	)
}

// restore restores the latest backup on all nodes. Without one, it makes one first.
func (l *Life) restore(ctx context.Context) error {
	if l.backup == nil {
		if err := inTurn(func() error { return l.backUp(ctx) }, func() error { return l.write(ctx) }); err != nil {
			return err
		}
	}
	l.writeMu.Lock()
	defer l.writeMu.Unlock()
	l.writes.active = maps.Clone(l.backup.active)
	for _, a := range l.attacks[l.backup.attacks:] {
		a.incident, a.mayBeLost = "", !a.running
	}
	return inTurn(
		func() error { return each(l.nodes, l.killController) },
		func() error { return each(l.nodes, func(n *node) error { return l.restoreNode(ctx, n) }) },
		func() error { return each(l.nodes, func(n *node) error { return l.startNode(ctx, n) }) },
	)
}

// restoreNode restores the latest backup on one node, so that the cluster keeps its current
// members.
func (l *Life) restoreNode(ctx context.Context, n *node) error {
	args := []string{"cluster", "restore", l.backup.file, "--config", n.configFile, "--replace", "--confirm", n.id}
	if members := l.memberList(); members != l.backup.members {
		if err := editFile(n.configFile, `(?m)(^    - \{id: .*\n)+`, members); err != nil {
			return err
		}
		return l.localCommand(ctx, n, append(args, "--members", "config")...)
	}
	err := l.localCommand(ctx, n, args...)
	if err != nil && strings.Contains(err.Error(), "--members backup") {
		// The command asks for a choice if the config file lists an outdated address.
		return l.localCommand(ctx, n, append(args, "--members", "backup")...)
	}
	return err
}

// recoverLast loses all nodes but one for good, makes that one the only member, and adds new ones.
func (l *Life) recoverLast(ctx context.Context) error {
	l.writeMu.Lock()
	defer l.writeMu.Unlock()
	last := l.randomNode()
	return inTurn(
		// Writes that only the lost nodes have stored would rightly be lost.
		func() error { return await(ctx, "the writes on all nodes", l.checkMitigations) },
		func() error { return each(l.otherNodes(last), func(n *node) error { return l.discardMachine(ctx, n) }) },
		func() error { return l.killController(last) },
		func() error {
			return l.localCommand(ctx, last, "cluster", "recover", "--config", last.configFile, "--reason", "fire", "--confirm", last.id)
		},
		func() error { return l.startNode(ctx, last) },
		func() error { return l.awaitOneLeader(ctx) },
		func() error { return l.growToMinimum(ctx) },
	)
}

// upgrade replaces the last release with the binary under test: the followers, the leader, and then
// the collectors.
func (l *Life) upgrade(ctx context.Context) error {
	if err := l.backUp(ctx); err != nil {
		return err
	}
	leader, err := l.waitForLeader(ctx)
	if err != nil {
		return err
	}
	l.cli = l.cfg.Binary
	l.onRelease = false
	l.unfinalized = true
	if err := each(append(l.otherNodes(leader), leader), func(n *node) error { return l.restartNode(ctx, n, l.cli) }); err != nil {
		return err
	}
	return each(l.nodes, func(n *node) error { return l.restartCollector(ctx, n) })
}

func (l *Life) finalize(ctx context.Context) error {
	l.unfinalized = false
	return l.command(ctx, "cluster", "finalize", "--reason", "all nodes run the new version")
}

// renew renews the certificates of a node, of its collector and of the administrator. The node must
// load its own without a restart.
func (l *Life) renew(ctx context.Context) error {
	n, err := l.choose(ctx, l.nodes)
	if err != nil {
		return err
	}
	var before string
	serial := func(ctx context.Context) (string, error) {
		s, err := n.status(ctx)
		for _, m := range s.GetNodes() {
			if m.GetId() == n.id && m.GetCertificateSerial() != "" {
				return m.GetCertificateSerial(), nil
			}
		}
		return "", errors.Join(err, errors.New("the status has no serial number"))
	}
	return inTurn(
		func() error {
			return await(ctx, "the certificate of "+n.id, func(ctx context.Context) (err error) {
				before, err = serial(ctx)
				return err
			})
		},
		func() error { return l.pki(ctx, "renew", filepath.Join(n.dir(), "tls")) },
		func() error { return l.pki(ctx, "renew", filepath.Join(n.dir(), "detector")) },
		func() error { return l.pki(ctx, "renew", l.adminDir) },
		func() error { return l.restartCollector(ctx, n) },
		func() error {
			return await(ctx, n.id+" to load its new certificate", func(ctx context.Context) error {
				if now, err := serial(ctx); err != nil || now != before {
					return err
				}
				return errors.New("it uses the old one")
			})
		},
	)
}

// setClock sets the offset of the wall clock of a node that runs the Faulty binary.
func (l *Life) setClock(n *node, offset time.Duration) error {
	l.cfg.Log("  the clock of %s is off by %v", n.id, offset)
	return atomicfile.Write(n.clockFile(), []byte(offset.String()))
}

// stepClock makes a random node the leader, and steps its wall clock. The clock stays wrong during
// the following steps.
func (l *Life) stepClock(ctx context.Context, offset time.Duration) error {
	n := l.randomNode()
	l.wrongClock = n
	return inTurn(
		func() error { return l.restartNode(ctx, n, l.cfg.Faulty) },
		func() error { return l.makeLeader(ctx, n) },
		func() error { return l.setClock(n, offset) },
	)
}

// correctClock corrects the wrong clock while its node leads. The only router then fails, which
// must page: unlike an attack, that page depends on a duration.
func (l *Life) correctClock(ctx context.Context) error {
	n := l.wrongClock
	l.wrongClock = nil
	if err := inTurn(func() error { return l.makeLeader(ctx, n) }, func() error { return l.setClock(n, 0) }); err != nil {
		return err
	}
	l.routerMu.Lock()
	defer l.routerMu.Unlock()
	bird, ok := l.router.(interface{ Kill() })
	if !ok {
		return errors.New("cannot kill the router")
	}
	l.cfg.Log("  the router dies")
	bird.Kill()
	return inTurn(
		func() error { return l.pager.awaitPage(ctx, time.Now(), "alertname", "TidegateRouterWithoutSession") },
		func() error { return l.startRouter(ctx) },
		func() error { return await(ctx, "the router's rules", l.findPermanentRule) },
	)
}

// loseCollector kills a collector, which stays dead until the next step.
func (l *Life) loseCollector(ctx context.Context) error {
	n, err := l.choose(ctx, l.nodes)
	if err != nil {
		return err
	}
	l.cfg.Log("  the collector of %s is killed", n.id)
	n.collector.Kill()
	n.collector = nil
	return nil
}

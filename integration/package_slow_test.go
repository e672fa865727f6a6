//go:build slow

package integration_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/tidegate/tidegate/bgp/receiver"
	"github.com/tidegate/tidegate/integration/routers"
)

// startCommand starts the services of the installed package.
const startCommand = "systemctl enable --now tidegate"

// TestDebianPackageInstallUpgradeAndPurge installs the Debian package on a machine with systemd and
// starts the services. It then crashes the speaker, upgrades the package while a rule is announced,
// and removes, reinstalls and purges it. To the router, the crash and the upgrade must look like a
// graceful restart, during which it keeps the rule.
func TestDebianPackageInstallUpgradeAndPurge(t *testing.T) {
	requirePackages(t)
	m := newMachine(t, cleanDebian(t))
	m.boot()
	first, second := m.buildPackage("deb", "0.1.0"), m.buildPackage("deb", "0.1.1")
	install := func(file, want string) {
		t.Helper()
		if out := m.mustRun("dpkg", "--install", file); !strings.Contains(out, want) {
			t.Errorf("dpkg --install %s printed\n%s\nwant it to contain %q", file, out, want)
		}
	}
	install(first, "tidegate init")
	// The package must give needrestart an override that matches the speaker's service.
	m.mustRun("perl", "-e", `do "/etc/needrestart/conf.d/tidegate.conf"; for (keys %{$nrconf{override_rc}}) { exit if "tidegate-speaker.service" =~ $_ } die`)
	// Without a configuration, both services must fail to start and suggest "tidegate init".
	m.mustRun("sh", "-c", "! "+startCommand)
	for _, unit := range []string{"tidegate", "tidegate-speaker"} {
		if state, log := m.unitProperty(unit, "ActiveState"), m.mustRun("journalctl", "--unit="+unit); state != "failed" || !strings.Contains(log, "tidegate init") {
			t.Errorf("%s without a configuration is %q, want \"failed\" and a log that suggests tidegate init:\n%s", unit, state, log)
		}
	}

	witness, err := receiver.NewRouter(receiver.Config{ASN: 65010, KeepUpdates: true, ExtendedMessages: true, Restart: time.Minute, Password: "secret"})
	if err != nil {
		t.Fatal(err)
	}
	runWitness(t, witness)
	rules := parseRules(t, []string{oneRule, otherRule})
	// announced waits until the router has exactly the first n rules and, unless n is 0, a session.
	announced := func(n int) {
		t.Helper()
		ctx, cancel := context.WithTimeoutCause(t.Context(), waitTimeout, errors.New("timed out"))
		defer cancel()
		if err := witness.Wait(ctx, func(table receiver.Table, all []receiver.Session) bool {
			up := n == 0 || len(all) > 0 && all[len(all)-1].Down.IsZero()
			for _, r := range rules[:n] {
				up = up && table.Has(r.Match.Key())
			}
			return up && table.Len() == n
		}); err != nil {
			t.Fatalf("waiting until the router has %d rules: %v", n, err)
		}
	}
	api := freePort(t)
	m.write("/etc/tidegate/node.yaml", 0o644, fmt.Sprintf("node: n1\ndata_dir: /var/lib/tidegate\napi: %s\nhttp: %s\n"+
		"bgp: {asn: 65001, router_id: 192.0.2.251, local_address: 127.0.0.1}\nsecrets: {edge1: edge1}\n", api, freePort(t)))
	m.write("/etc/tidegate/edge1", 0o644, "secret\n")
	m.write("/root/inventory.yaml", 0o644, inventory+fmt.Sprintf(routerDocument, "edge1", "127.0.0.1", witness.Addr().Port(), 65010)+"password_secret: edge1\n")
	tidegate := func(args ...string) string {
		t.Helper()
		return m.mustRun(append([]string{"tidegate", "--server", api, "--tls-dir", "/var/lib/tidegate/pki/admin"}, args...)...)
	}
	m.mustRun(strings.Fields(startCommand)...)
	tidegate("apply", "-f", "/root/inventory.yaml")
	tidegate("mitigation", "start", "--target", "203.0.113.10", "--discard", "--reason", "test")
	announced(1)

	// SIGHUP makes both services reload their certificates.
	m.mustRun("systemctl", "kill", "--signal=HUP", "tidegate", "tidegate-speaker")
	// SIGQUIT makes the speaker's Go runtime abort, as after a panic.
	m.mustRun("systemctl", "kill", "--signal=QUIT", "tidegate-speaker")
	sessions := func(n int) {
		t.Helper()
		ctx, cancel := context.WithTimeoutCause(t.Context(), waitTimeout, errors.New("timed out"))
		defer cancel()
		if err := witness.Wait(ctx, func(_ receiver.Table, all []receiver.Session) bool { return len(all) >= n }); err != nil {
			t.Fatalf("waiting until the router has had %d sessions: %v", n, err)
		}
	}
	sessions(2)
	announced(1)
	if log := m.mustRun("journalctl", "--unit=tidegate-speaker"); !strings.Contains(log, "code=killed, status=6/ABRT") {
		// With a core dump, the code would be "dumped".
		t.Errorf("the speaker's log lacks \"code=killed, status=6/ABRT\", want an abort without a core dump:\n%s", log)
	}

	// Until then, the router keeps the old speaker's rule as stale.
	eventually(t, "the new speaker has sent End-of-RIB", func(context.Context) error {
		s := witness.Sessions()[1]
		lacking := len(s.Families)
		for _, u := range witness.Updates() {
			if u.Session == s.ID && u.EndOfRIB != 0 {
				lacking--
			}
		}
		if lacking > 0 {
			return fmt.Errorf("End-of-RIB is missing for %d families", lacking)
		}
		return nil
	})
	processes := func() string {
		return m.unitProperty("tidegate", "MainPID") + " " + m.unitProperty("tidegate-speaker", "MainPID")
	}
	// The upgrade restarts nothing and only prints the restart command. The rule must survive that
	// restart too.
	before, updates := processes(), len(witness.Updates())
	const restart = "systemctl restart tidegate tidegate-speaker"
	install(second, restart)
	if after := processes(); after != before || len(witness.Updates()) != updates {
		t.Errorf("installing the upgrade changed the PIDs from %s to %s and sent %d UPDATEs, want the same PIDs and no UPDATE", before, after, len(witness.Updates())-updates)
	}
	m.mustRun(strings.Fields(restart)...)
	sessions(3)
	announced(1)
	tidegate("mitigation", "start", "--target", "203.0.113.11", "--discard", "--reason", "test")
	announced(2)
	if gaps := witness.AbsentIntervals(rules[0].Match.Key()); len(gaps) > 0 {
		t.Errorf("the router lost the rule during %v, want no gap", gaps)
	}
	checkImportTimer(t, m, api, tidegate)

	// A removal withdraws the rules but keeps the data, so both rules return after a reinstall.
	m.mustRun("dpkg", "--remove", "tidegate")
	announced(0)
	install(second, startCommand)
	m.mustRun(strings.Fields(startCommand)...)
	announced(2)
	m.mustRun("dpkg", "--purge", "tidegate")
	announced(0)
	for _, path := range []string{"/etc/tidegate", "/var/lib/tidegate", "/usr/bin/tidegate", "/etc/systemd/system/multi-user.target.wants/tidegate.service"} {
		if m.has(path) {
			t.Errorf("after the purge: %s exists, want it removed", path)
		}
	}
}

// checkImportTimer sets up the import timer as docs/guide/customers.md describes, and checks that
// it imports a new link.
func checkImportTimer(t *testing.T, m *machine, api string, tidegate func(...string) string) {
	t.Helper()
	m.write("/etc/tidegate/customers.csv", 0o644, "ID,Name,Prefix,Link\nuni-a,University A,203.0.113.0/24,100.64.0.0/31\n")
	m.write("/etc/tidegate/import.env", 0o600, "SOURCE=table /etc/tidegate/customers.csv\nTIDEGATE_SERVER="+api+"\nTIDEGATE_TLS_DIR=/etc/tidegate/import\n")
	m.mustRun("tidegate", "pki", "issue", "admin/import", "--dir", "/var/lib/tidegate/pki/authority", "--out", "/etc/tidegate/import")
	m.mustRun("chown", "-R", "tidegate", "/etc/tidegate/import")
	m.write("/etc/systemd/system/tidegate-import.timer.d/now.conf", 0o644, "[Timer]\nOnActiveSec=0\nRandomizedDelaySec=0\n")
	m.mustRun("systemctl", "daemon-reload")
	m.mustRun("systemctl", "enable", "--now", "tidegate-import.timer")
	ctx, cancel := context.WithTimeoutCause(t.Context(), waitTimeout, errors.New("timed out"))
	defer cancel()
	if err := routers.Until(ctx, 200*time.Millisecond, func(context.Context) error {
		if list := tidegate("document", "list"); !strings.Contains(list, "100.64.0.0/31") {
			return errors.New(list)
		}
		return nil
	}); err != nil {
		t.Errorf("the timer did not import the link 100.64.0.0/31: %v\n%s", err, m.mustRun("journalctl", "--unit=tidegate-import*"))
	}
}

// TestRPMInstallUpgradeAndErase checks that the RPM's scripts distinguish an upgrade from a
// removal. An upgrade must leave the service running. A removal must stop it, and keep the
// configuration and the data.
func TestRPMInstallUpgradeAndErase(t *testing.T) {
	requirePackages(t)
	m := newMachine(t, cleanDebian(t))
	m.boot()
	// rpm runs the rpm command and checks that its output contains want.
	rpm := func(want string, args ...string) {
		t.Helper()
		// The RPM database does not contain the installed Debian packages, so skip the dependency
		// check.
		if out := m.mustRun(append([]string{"rpm", "--nodeps"}, args...)...); !strings.Contains(out, want) {
			t.Errorf("rpm %v printed\n%s\nwant it to contain %q", args, out, want)
		}
	}
	first, second := m.buildPackage("rpm", "0.1.0"), m.buildPackage("rpm", "0.1.1")
	rpm("tidegate init", "--install", first)
	m.mustRun("tidegate", "init", noProbes, "--name", "n1", "--asn", "65001", "--address", "127.0.0.1", "--port", strings.TrimPrefix(freePort(t), "127.0.0.1:"))
	m.mustRun(strings.Fields(startCommand)...)
	before := m.unitProperty("tidegate", "MainPID")
	rpm("nothing was restarted", "--upgrade", second)
	if after := m.unitProperty("tidegate", "MainPID"); after != before || m.unitProperty("tidegate", "ActiveState") != "active" {
		t.Errorf("the main PID was %s before the upgrade and is %s after it, want the same process and an active service", before, after)
	}
	rpm("", "--erase", "tidegate")
	if state := m.unitProperty("tidegate", "ActiveState"); state != "inactive" {
		t.Errorf("after the removal: the service is %q, want \"inactive\"", state)
	}
	if !m.has("/etc/tidegate/node.yaml") || !m.has("/var/lib/tidegate") || m.has("/usr/bin/tidegate") {
		t.Errorf("after the removal: configuration exists = %t, data exists = %t, binary exists = %t; want true, true, false", m.has("/etc/tidegate/node.yaml"), m.has("/var/lib/tidegate"), m.has("/usr/bin/tidegate"))
	}
	rpm(startCommand, "--install", second)
}

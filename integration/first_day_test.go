//go:build slow

package integration_test

import (
	"archive/zip"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/tidegate/tidegate/integration/routers"
	"github.com/tidegate/tidegate/internal/lab/netns"
	"github.com/tidegate/tidegate/internal/lib/sleep"
	"github.com/tidegate/tidegate/internal/testing/docstest"
)

const (
	// firstDayCommands is the maximum number of commands from installing the package to seeing a
	// detected attack, which is that of a drill.
	firstDayCommands = 6
	// firstDayTime is the time limit of the whole test. It includes 90 s in which the detector
	// learns the normal traffic, and a minute until the paging alert.
	firstDayTime      = 10 * time.Minute
	firstDayCustomers = 2000
)

// TestFirstDay runs the commands of docs/guide/first-day.md and then docs/guide/on-call.md
// verbatim, on a Debian system with only the required packages. It logs how long each command takes.
// If the guide shows a command's output, the test repeats the command until the output matches.
//
// The test provides what the guide assumes: the package and the spreadsheet in the working
// directory, a mail relay, and a second machine as the router, with pmacct and the package. A
// substitute for ssh runs its command in that machine's root directory.
func TestFirstDay(t *testing.T) {
	requirePackages(t)
	routers.Require(t)
	if _, err := exec.LookPath("pmacctd"); err != nil {
		routers.Missing(t, "the Debian package pmacct")
	}
	m := newMachine(t, cleanDebian(t))
	router := newMachine(t, cleanDebian(t))
	connect(t, m, router)
	m.boot()
	router.boot()
	// This sysctl belongs to the machine's own network namespace, so its service may write it.
	m.mustRun("sh", "-ec", `mount --bind "$0" "$0"; mount -o remount,bind,rw "$0"`, "/proc/sys/net/ipv4/ping_group_range")
	routerDir := filepath.Dir(router.buildPackage("deb", "0.1.0"))
	dir := filepath.Dir(m.buildPackage("deb", "0.1.0"))
	m.write(filepath.Join(dir, "customers.xlsx"), 0o644, spreadsheet(t))
	mailbox := startMailServer(t, m.lab, "127.0.0.1:25")
	internet := exportTransit(t, router)
	sendSamples(t, internet, "usual", "vector: udp_flood, source_ports: [443], size: 1200, pps: 20")

	ctx, cancel := context.WithTimeoutCause(t.Context(), firstDayTime, fmt.Errorf("the first day takes longer than %s", firstDayTime))
	defer cancel()
	// paste runs one command of a guide. shown is the output that the guide shows for it, or empty.
	paste := func(text, shown string) {
		start := time.Now()
		host := m
		home := dir
		command, remote := strings.CutPrefix(text, "ssh root@192.0.2.11 ")
		if remote {
			// The command needs the router's systemd and network, which the ssh substitute does not
			// enter.
			host = router
			home = routerDir
		}
		if shown == "" {
			t.Log("\n" + host.runShell(ctx, home, command))
		} else {
			t.Log("\n" + host.runShellUntil(ctx, home, command, shown))
		}
		first, _, _ := strings.Cut(text, "\n")
		t.Logf("%5.1f s  %s", time.Since(start).Seconds(), first)
	}
	// count numbers the commands, and untilAttack is the number of the first that starts a drill.
	count := 0
	untilAttack := 0
	flooding := false
	for _, b := range readBlocks(t, "guide/first-day.md") {
		for _, text := range commandsOf(b.commands) {
			count++
			if untilAttack == 0 && strings.HasPrefix(text, "tidegate drill start") {
				untilAttack = count
				// A repetition would extend the timeline, so the first output must match.
				if out := m.runShell(ctx, dir, text); docstest.WithoutTimes(out) != docstest.WithoutTimes(b.shown) {
					t.Errorf("%s printed:\n%s\nthe page shows:\n%s", text, out, b.shown)
				}
				continue
			}
			if !flooding && strings.HasPrefix(text, "tidegate attack show") {
				flooding = true
				sendSamples(t, internet, "attack", "vector: ntp_amplification, size: 468, pps: 600")
			}
			paste(text, b.shown)
		}
		// After some blocks of the guide, also check an effect that their output does not show.
		if strings.Contains(b.commands, "systemctl stop tidegate-enforce") {
			awaitPage(ctx, t, mailbox, "#a-router-does-not-receive-rules")
		}
		if strings.HasPrefix(b.commands, "tidegate drill start") && b.shown == "" {
			awaitPage(ctx, t, mailbox, "Drill (simulated)")
		}
		if strings.HasPrefix(b.commands, "tidegate detector live") {
			m.runShell(ctx, dir, "tidegate import table customers.xlsx --apply")
			if out := m.runShell(ctx, dir, "tidegate cluster status"); !strings.Contains(out, fmt.Sprintf(" 1 of %d live", firstDayCustomers)) {
				t.Errorf("after another import: cluster status printed\n%s\nwant \"1 of %d live\"", out, firstDayCustomers)
			}
		}
		if strings.HasPrefix(b.commands, "tidegate attack show") {
			if out := m.runShell(ctx, dir, "tidegate mitigation list"); !strings.Contains(out, "No mitigations") {
				t.Errorf("in observe mode: mitigation list printed\n%s\nwant \"No mitigations\"", out)
			}
		}
	}
	m.runShell(ctx, dir, "grep -q 203.0.113.10 first-day.html")
	m.runShellUntil(ctx, dir, "tidegate detector status | grep -c 'measured for 1 of'", "1\n")
	if untilAttack == 0 || untilAttack > firstDayCommands {
		t.Errorf("the guide needs %d commands to show the attack, want 1 to %d", untilAttack, firstDayCommands)
	}

	for _, b := range readBlocks(t, "guide/on-call.md") {
		for _, text := range commandsOf(b.commands) {
			paste(text, b.shown)
		}
	}
	for _, file := range []string{"m2.html", "uni-a.html", "sources.csv"} {
		m.runShell(ctx, dir, "grep -q 203.0.113.10 "+file)
	}
	router.runShellUntil(ctx, routerDir, "tidegate router enforce status > status && grep -c 203.0.113.10 status", "0\n")
}

// awaitPage waits for a paging email that contains the given text.
func awaitPage(ctx context.Context, t *testing.T, mailbox, text string) {
	t.Helper()
	start := time.Now()
	for {
		mails := readMail(t, mailbox)
		for _, l := range mails {
			if strings.HasPrefix(l.text, "[tidegate page]") && strings.Contains(l.text, text) {
				t.Logf("%5.1f s  %s", time.Since(start).Seconds(), l.text)
				return
			}
		}
		if err := sleep.For(ctx, time.Second); err != nil {
			t.Fatalf("no paging email with %q arrived: %v\nreceived: %v", text, err, mails)
		}
	}
}

// exportTransit gives the router a transit interface and runs pmacct on it with the guide's
// configuration. It returns the lab at the other end of the interface.
func exportTransit(t *testing.T, router *machine) *routers.Lab {
	t.Helper()
	internet := newLab(t, func() (*routers.Lab, error) { return routers.New(routers.Config{}) })
	edge := router.lab.Namespace().Name()
	outside := internet.Namespace().Name()
	for _, args := range [][]string{
		{"-n", edge, "link", "add", "transit", "type", "veth", "peer", "name", "eth0", "netns", outside},
		{"-n", edge, "address", "add", "198.51.100.1/24", "dev", "transit"},
		{"-n", outside, "address", "add", "198.51.100.2/24", "dev", "eth0"},
		{"-n", edge, "link", "set", "transit", "up"},
		{"-n", outside, "link", "set", "eth0", "up"},
		{"-n", outside, "route", "add", "default", "via", "198.51.100.1"},
	} {
		if err := netns.IP(args...); err != nil {
			t.Fatal(err)
		}
	}
	page, err := os.ReadFile("../docs/guide/first-day.md")
	if err != nil {
		t.Fatal(err)
	}
	_, config, _ := strings.Cut(string(page), "```ini\n")
	config, _, _ = strings.Cut(config, "```")
	// The test sends only the packets that would be sampled. With this configuration key, pmacct
	// exports every packet and declares the guide's sampling rate.
	config = strings.Replace(config, "sampling_rate:", "pmacctd_ext_sampling_rate:", 1)
	if _, err := router.lab.Start("pmacct", "pmacctd", "-f", writeFile(t, router.lab, "pmacctd.conf", config)); err != nil {
		t.Fatal(err)
	}
	return internet
}

// sendSamples sends a flow to a host of University A for the rest of the test.
func sendSamples(t *testing.T, from *routers.Lab, class, flow string) {
	t.Helper()
	spec := fmt.Sprintf("flows: [{class: %s, destinations: [203.0.113.10], duration: %s, %s}]", class, firstDayTime, flow)
	if _, err := from.Start(class, binary, "lab", "traffic", "send", "--totals", writeFile(t, from, class+".yaml", spec)); err != nil {
		t.Fatal(err)
	}
}

// connect puts the machine and the router into network namespaces joined by a veth pair, and
// installs a substitute for ssh that reaches the router's files.
func connect(t *testing.T, m, router *machine) {
	t.Helper()
	for _, one := range []*machine{m, router} {
		one.lab = newLab(t, func() (*routers.Lab, error) { return routers.New(routers.Config{}) })
	}
	node, edge := m.lab.Namespace().Name(), router.lab.Namespace().Name()
	for _, args := range [][]string{
		{"-n", node, "link", "add", "eth0", "type", "veth", "peer", "name", "eth0", "netns", edge},
		{"-n", node, "address", "add", "192.0.2.1/24", "dev", "eth0"},
		{"-n", edge, "address", "add", "192.0.2.11/24", "dev", "eth0"},
		{"-n", node, "link", "set", "eth0", "up"},
		{"-n", edge, "link", "set", "eth0", "up"},
		// The router answers probes of University A's link. The other links have no route.
		{"-n", edge, "route", "add", "local", "100.127.0.0/31", "dev", "lo"},
		{"-n", node, "route", "add", "100.127.0.0/31", "via", "192.0.2.11"},
	} {
		if err := netns.IP(args...); err != nil {
			t.Fatal(err)
		}
	}
	there := filepath.Join(m.root, "/mnt")
	if err := unix.Mount(router.root, there, "", unix.MS_BIND|unix.MS_REC, ""); err != nil {
		t.Fatalf("cannot mount %s: %v", there, err)
	}
	t.Cleanup(func() {
		if err := unix.Unmount(there, unix.MNT_DETACH); err != nil {
			t.Errorf("cannot unmount %s: %v", there, err)
		}
	})
	m.write("/usr/bin/ssh", 0o755, `#!/bin/sh
[ "$1" = root@192.0.2.11 ] || exit 255
shift
exec chroot /mnt sh -c "cd /root; $*"
`)
}

// runShell runs text in a root shell in dir and returns its output. It fails the test unless the
// exit code is 0.
func (m *machine) runShell(ctx context.Context, dir, text string) string {
	m.t.Helper()
	r, err := m.lab.Run(ctx, nil, m.inside("sh", "-c", "exec 2>&1; cd "+dir+"\n"+text)...)
	if err != nil || r.Code != 0 {
		m.t.Fatalf("%s: exit code %d, error %v; want 0 and no error\n%s", text, r.Code, err, r.Stdout)
	}
	return r.Stdout
}

// runShellUntil repeats a command until its output matches the argument shown, which is the output
// that the manual shows.
func (m *machine) runShellUntil(ctx context.Context, dir, text, shown string) string {
	m.t.Helper()
	const pause = 2 * time.Second
	for {
		out := m.runShell(ctx, dir, strings.TrimSpace(text)+" || true")
		if docstest.MatchesExample(shown, out) {
			return out
		}
		if err := sleep.For(ctx, pause); err != nil {
			m.t.Fatalf("%s: %v\nprinted:\n%s\nthe page shows:\n%s", text, err, out, shown)
		}
	}
}

// commandsOf splits a code block into commands, keeping each here-document with its command.
func commandsOf(text string) (out []string) {
	end := ""
	for line := range strings.Lines(text) {
		if end != "" {
			out[len(out)-1] += line
			if strings.TrimSpace(line) == end {
				end = ""
			}
			continue
		}
		out = append(out, line)
		_, end, _ = strings.Cut(strings.TrimSpace(line), "<<")
	}
	return out
}

// spreadsheet returns an XLSX workbook with firstDayCustomers customers. The first has the prefix
// that the guide uses.
func spreadsheet(t *testing.T) string {
	t.Helper()
	var rows strings.Builder
	row := func(cells ...string) {
		rows.WriteString("<row>")
		for _, c := range cells {
			fmt.Fprintf(&rows, `<c t="inlineStr"><is><t>%s</t></is></c>`, c)
		}
		rows.WriteString("</row>")
	}
	row("ID", "Name", "Prefix", "Link", "PE", "Interface", "Capacity")
	row("uni-a", "University A", "203.0.113.0/24", "100.127.0.0/31", "pe1", "xe-0/0/1", "1Gbps")
	for i := 1; i < firstDayCustomers; i++ {
		row(fmt.Sprintf("c%d", i), fmt.Sprintf("Customer %d", i), fmt.Sprintf("198.18.%d.%d/28", i/16, i%16*16),
			fmt.Sprintf("100.64.%d.%d/31", i/128, i%128*2), fmt.Sprintf("pe%d", i%20), fmt.Sprintf("xe-0/0/%d", i/20))
	}
	const relations = "http://schemas.openxmlformats.org/officeDocument/2006/relationships"
	var b strings.Builder
	z := zip.NewWriter(&b)
	errs := []error{}
	for _, part := range []struct{ name, text string }{
		{"_rels/.rels", `<Relationships><Relationship Id="r1" Type="` + relations + `/officeDocument" Target="xl/workbook.xml"/></Relationships>`},
		{"xl/workbook.xml", `<workbook xmlns:r="` + relations + `"><sheets><sheet name="Customers" sheetId="1" r:id="s1"/></sheets></workbook>`},
		{"xl/_rels/workbook.xml.rels", `<Relationships><Relationship Id="s1" Type="` + relations + `/worksheet" Target="worksheets/sheet1.xml"/></Relationships>`},
		{"xl/worksheets/sheet1.xml", "<worksheet><sheetData>" + rows.String() + "</sheetData></worksheet>"},
	} {
		w, err := z.Create(part.name)
		if err == nil {
			_, err = w.Write([]byte(part.text))
		}
		errs = append(errs, err)
	}
	if err := errors.Join(append(errs, z.Close())...); err != nil {
		t.Fatal(err)
	}
	return b.String()
}

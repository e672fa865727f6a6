package integration_test

import (
	"archive/zip"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/tidegate/tidegate/integration/routers"
	"github.com/tidegate/tidegate/internal/lab/netns"
	"github.com/tidegate/tidegate/internal/sleep"
)

// What docs/how-to/first-day.md promises.
const (
	firstDayTime     = 5 * time.Minute
	firstDayCommands = 10 + 1 // to the rule, and to the web UI
	firstCustomers   = 2000
)

// TestFirstDay runs the commands of docs/how-to/first-day.md as they stand, on a Debian with the required packages only. It prints how long
// each takes, and compares what they print with the page.
//
// What the page takes for granted stands here for the world outside: the package and the spreadsheet in the directory of the person, and
// FRR on another machine. ssh runs its command in the root of that machine.
//
//suite:slow
func TestFirstDay(t *testing.T) {
	requirePackages(t)
	routers.Require(t)
	m, router := newMachine(t, cleanDebian(t)), newMachine(t, "/")
	connect(t, m, router)
	m.boot()
	dir := filepath.Dir(m.packaged("deb", "0.1.0"))
	m.write(filepath.Join(dir, "customers.xlsx"), 0o644, spreadsheet(t))

	ctx, cancel := context.WithTimeoutCause(t.Context(), firstDayTime, fmt.Errorf("the first day takes longer than %s", firstDayTime))
	defer cancel()
	count, began := 0, time.Now()
	blocks := readBlocks(t, "how-to/first-day.md")
	for i, b := range blocks {
		printed := ""
		for _, text := range commandsOf(b.commands) {
			count++
			start := time.Now()
			out := m.typed(ctx, dir, text)
			for i == len(blocks)-1 && !matches(b.shown, out) { // the page says to look again
				if err := sleep.For(ctx, time.Second); err != nil {
					t.Fatalf("%s: %v\n%s", text, err, out)
				}
				out = m.typed(ctx, dir, text)
			}
			printed += out
			first, _, _ := strings.Cut(text, "\n")
			t.Logf("%5.1f s  %s", time.Since(start).Seconds(), first)
		}
		if b.shown != "" && !matches(b.shown, printed) {
			t.Errorf("line %d:\n%s\nprinted:\n%s\nthe page shows:\n%s", b.line, b.commands, printed, b.shown)
		}
	}
	t.Logf("%5.1f s  in all, for %d commands and %d customers", time.Since(began).Seconds(), count, firstCustomers)
	if count == 0 || count > firstDayCommands {
		t.Errorf("%d commands, want at most %d", count, firstDayCommands)
	}
}

// connect gives the machine and the router a network of their own, starts FRR on the router, and lets ssh reach it.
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
	} {
		if err := netns.IP(args...); err != nil {
			t.Fatal(err)
		}
	}
	daemons, err := os.ReadFile(filepath.Join(router.root, "/etc/frr/daemons"))
	if err != nil {
		t.Fatal(err)
	}
	router.write("/etc/frr/daemons", 0o640, strings.Replace(string(daemons), "bgpd=no", "bgpd=yes", 1))
	router.ok("/usr/lib/frr/frrinit.sh", "start")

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

// typed runs a command as root types it in a directory.
func (m *machine) typed(ctx context.Context, dir, text string) string {
	m.t.Helper()
	r, err := m.lab.Run(ctx, nil, m.inside("sh", "-c", "exec 2>&1; cd "+dir+"\n"+text)...)
	if err != nil || r.Code != 0 {
		m.t.Fatalf("%s: exit code %d, %v\n%s", text, r.Code, err, r.Stdout)
	}
	return r.Stdout
}

// commandsOf are the commands of a block, each with its here-document.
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

// spreadsheet is a workbook with the customers of a network. One of them has the prefix that the page speaks of.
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
	row("ID", "Name", "Prefix", "Link", "PE", "Interface")
	row("uni-a", "University A", "203.0.113.0/24", "100.127.0.0/31", "pe1", "xe-0/0/1")
	for i := 1; i < firstCustomers; i++ {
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

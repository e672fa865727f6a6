//go:build slow

package integration_test

import (
	"errors"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/tidegate/tidegate/integration/routers"
)

// TestIncidentHistoryRecoversFromFullDisk fills the disk of one of three nodes, first up to the
// space that is reserved for raft, and then completely. Mitigations must still start, and the node
// must report that it cannot write its incident history. Once space is free, it must store the
// incidents that it missed.
func TestIncidentHistoryRecoversFromFullDisk(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("mounting a file system needs root")
	}
	const megabyte = 1 << 20
	c := &cluster{t: t, lab: newLab(t, routers.NewLocal)}
	disk := filepath.Join(c.lab.Dir(), "n1", "data")
	mount(t, "tmpfs", disk, "tmpfs", "size=64m,mode=700")
	w := &operatorSession{watchedNetwork: startWatchedCluster(c, jobDocuments)}
	n1 := w.members[0]
	viewer := w.on(n1, "viewer")
	fill := func(megabytes int) {
		err := os.WriteFile(filepath.Join(disk, "ballast"), make([]byte, megabytes*megabyte), 0o600)
		if err != nil && !errors.Is(err, syscall.ENOSPC) {
			t.Fatal(err)
		}
	}
	mitigate := func(target string) {
		w.as("detector").signal("send", "--vector", "ntp_amplification", "--attack", target, "--target", target)
		w.waitRules(target, "sport 123")
	}
	const list = "attack list --since 1h"

	// The disk has 64 MiB, and this leaves only the reserve for raft. In the calls of waitOutput, a
	// word that begins with "!" must be absent from the output.
	fill(52)
	w.waitOutput(viewer, "cluster status", "n1 cannot write its incident history")
	if w.leader() != n1 {
		w.waitOutput(w.as("admin"), "cluster transfer --to n1 --reason test", "!tidegate:")
	}
	mitigate(campusHost)
	w.waitOutput(viewer, list, campusHost, "cannot write its history")

	// The disk is completely full.
	fill(64)
	mitigate(labHost)
	w.waitOutput(viewer, list, campusHost, "cannot write its history")

	// The inventory on n1 is now outdated. An import through n1 must merge with the cluster's
	// current inventory, not with that outdated copy.
	const museum = "{kind: Customer, id: museum, tags: [import-table], official: [198.18.9.0/24], detection: {mode: observe}}"
	w.on(w.members[1], "admin").mustRun("apply", "-f", w.write("museum.yaml", museum))
	w.waitOutput(w.on(n1, "admin"), "import table "+w.write("customers.csv", "ID,Name,Prefix\nmuseum,Museum,198.18.9.0/24\n"), "mode: observe")

	const report = "report --since 1h --overview --format csv"
	w.waitOutput(viewer, report, "Laboratory") // the list shows an attack before it has an incident
	// Free the space.
	fill(0)
	w.waitOutput(viewer, list, campusHost, labHost, "!cannot write", "!not yet copied")
	w.waitOutput(viewer, "cluster status", "n1", "!cannot write")
	for _, m := range w.members {
		m.process.Kill()
	}
	w.start(n1) // without the other nodes, n1 can only use its own history file
	w.waitOutput(viewer, report, "campus", "Laboratory")
}

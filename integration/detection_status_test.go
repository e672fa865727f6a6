package integration_test

import (
	"context"
	"fmt"
	"testing"

	"google.golang.org/protobuf/encoding/protojson"

	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// TestCollectorStartsOnFullDisk checks that a collector fetches the inventory and reports to the
// node even if its disk has no free blocks or no free inodes.
func TestCollectorStartsOnFullDisk(t *testing.T) {
	t.Parallel()
	// The script mounts a tmpfs with the options $1 on the directory $0, fills it, verifies that a
	// further write fails, and then runs the remaining arguments.
	const onFullDisk = `mount -t tmpfs -o "$1" tmpfs "$0" && head -c 65536 /dev/zero >"$0/filler" && ! echo >"$0/more" && shift && exec "$@"`
	s := newTrafficLab(t)
	n := s.startNode()
	disks := []string{"size=64k", "nr_inodes=2"}
	for i, options := range disks {
		dir := t.TempDir()
		_, err := s.edge.Start(fmt.Sprint("flows", i), "unshare", "--mount", "sh", "-c", onFullDisk, dir, options,
			binary, "flows", "--detect", "--server", n.api, "--tls-dir", n.as("detector").tlsDir,
			"--listen", "127.0.0.1:0", "--answer", "127.0.0.1:0", "--data", dir+"/flows")
		if err != nil {
			t.Fatal(err)
		}
	}
	eventually(t, "both collectors work", func(context.Context) error {
		status := &pb.GetDetectionResponse{}
		if err := protojson.Unmarshal([]byte(n.as("admin").mustRun("detector", "status", "-o", "json")), status); err != nil {
			return err
		}
		working := 0
		for _, c := range status.GetCollectors() {
			if c.GetLastTick() != nil && c.GetInventoryIndex() > 0 {
				working++
			}
		}
		if working != len(disks) {
			return fmt.Errorf("got %d working collectors, want %d: %v", working, len(disks), status)
		}
		return nil
	})
}

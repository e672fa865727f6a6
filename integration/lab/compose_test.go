//go:build slow

package lab

import (
	"context"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/tidegate/tidegate/internal/lab/sim"
)

// TestInstallGuideWorksWithCompose runs the commands of docs/guide/install.md with an image built
// by the release script. Flows must reach the collector, the node must be able to query it, and a
// customer must stay live when the containers are replaced.
func TestInstallGuideWorksWithCompose(t *testing.T) {
	e := startEngine(t)
	dir := t.TempDir()
	shell(t, "../..", `.ci/release image "$1" "$2/tidegate-0.1.0-amd64.oci.tar"; cp cmd/packaging/compose.yaml "$2"; chmod 755 "$2"`, program(t), dir)
	flow := sim.Flow{Source: netip.MustParseAddr("198.18.0.1"), Destination: netip.MustParseAddr("203.0.113.10"), Protocol: 17, SourcePort: 443}
	frame := sim.Frame(flow, 0)
	export := sim.SFlow{Agent: netip.MustParseAddr("192.0.2.11"), Samples: []sim.FlowSample{{Rate: 1000, Input: 1, Header: frame, Length: len(frame)}}}
	for name, data := range map[string][]byte{
		"customers.csv": []byte("ID,Name,Prefix,Capacity,Link\nuni-a,University A,203.0.113.0/24,1Gbps,192.0.2.4/31\nuni-b,University B,198.51.100.0/24,1Gbps,\n"),
		"datagram":      export.Bytes(),
	} {
		if err := os.WriteFile(filepath.Join(dir, name), data, 0o644); err != nil {
			t.Fatal(err)
		}
	}
	script := func(text string) []string { return []string{"bash", "-ec", `cd "$0"; ` + text, dir} }
	t.Cleanup(func() {
		if t.Failed() {
			t.Log(e.run(context.WithoutCancel(t.Context()), script("docker-compose logs")...))
		}
	})
	// With these routes, local packets to the host in the engine's namespace come from the
	// exporter's address, and probes stay on its loopback interface.
	e.must(t, script(`ip address add 192.0.2.1/32 dev lo; ip address add 192.0.2.11/32 dev lo
		ip route add local 192.0.2.4/31 dev lo
		ip route replace table local local 192.0.2.1 dev lo src 192.0.2.11`)...)

	page, err := os.ReadFile("../../docs/guide/install.md")
	if err != nil {
		t.Fatal(err)
	}
	_, commands, _ := strings.Cut(string(page), "```sh\n")
	commands, _, _ = strings.Cut(commands, "```")
	t.Log(e.must(t, script(commands)...))

	// expect sends an sFlow datagram and runs the tidegate command, until its output contains want.
	expect := func(command, want string) {
		t.Helper()
		e.until(t, 2*time.Minute, func(ctx context.Context) error {
			out, err := e.run(ctx, script("cat datagram >/dev/udp/192.0.2.1/6343; docker-compose run --rm cli "+command)...)
			if err == nil && !strings.Contains(out, want) {
				err = fmt.Errorf("%s lacks %q:\n%s", command, want, out)
			}
			return err
		})
	}
	expect("detector status", "1 of 1 collector working, 0 of 2 live")
	expect("detector status", "1:1000 exported")
	expect("detector status", "measured for 1 of 2")
	expect("mitigation suggest 203.0.113.10", "verdict")
	e.must(t, script("docker-compose run --rm -T cli policy defaults | docker-compose run --rm -T cli apply -f -")...)
	expect("detector live uni-a --reason tested", "1 of 2 live")
	e.must(t, script("docker-compose run --rm cli report --since 24h -f /out/report.html; test -s out/report.html")...)
	if out, err := e.run(t.Context(), script("docker-compose exec -T collector /tidegate cluster status")...); !strings.Contains(out, "no server") {
		t.Errorf("cluster status in the collector's container = %s, %v; want \"no server\", as it must not have the admin's key", out, err)
	}
	e.must(t, script("docker-compose down; docker-compose up --detach")...)
	expect("detector status", "1 of 1 collector working, 1 of 2 live")
}

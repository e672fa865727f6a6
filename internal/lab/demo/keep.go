package demo

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"strings"

	"github.com/tidegate/tidegate/api/auth"
	"github.com/tidegate/tidegate/internal/lib/sleep"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

const keepText = `
Everything keeps running, with live traffic. Two more attacks start now: a SYN flood, and a flood on
a link, which no rule may touch. Sign in to the web UI, and accept the demo's own certificate:

  %s

The URL works once, within five minutes; "tidegate desk" prints a new one. In another terminal:

  export TIDEGATE_SERVER=%s
  export TIDEGATE_TLS_DIR=%s

  tidegate status
  tidegate attack list
  tidegate rules
  tidegate cluster status
  tidegate customer lookup 203.0.113.5
  tidegate mitigation preview --target 203.0.113.0/24 --match "proto udp sport 53" --rate 10Mbps
  tidegate mitigation start --target 203.0.113.0/24 --match "proto udp sport 53" --discard --lifetime 10m --reason "trying it out"
  tidegate signal send --tls-dir %s --attack a-1 --target 192.0.2.20 --vector ntp_amplification

In %s, two more floods fill the transit circuit %s. The provider gets a FlowSpec rule against
one of them. The other targets a link, so the circuit stays full. Open its incident on the home page,
and press the button for the request. Then send the request to the simulated provider:

  tidegate upstream show
  tidegate upstream request %[6]s -o json > %[7]s

Clinic E is attacked at the same time. It is still in observe mode, so its incident has a prepared
rule, which one button starts.

Metrics: http://%s/metrics   Logs: %s
A process that you kill is not restarted. Ctrl-C stops everything and removes the files.
`

// keepRunning starts more attacks, adds the second transit circuit, prints how to use the
// cluster, and blocks until ctx is done.
func (d *demo) keepRunning(ctx context.Context) error {
	link, err := d.operator.Desk.CreateLink(ctx, &pb.CreateLinkRequest{})
	if err != nil {
		return fmt.Errorf("cannot create a sign-in URL: %w", err)
	}
	d.interactive.Store(true)
	d.exporter.addServices(laterAttacks()...)
	if err := d.addCircuit(ctx); err != nil {
		return err
	}
	fmt.Fprintf(d.screen.w, keepText, link.GetUrl(), strings.Join(d.lab.apiAddresses(), ","), d.lab.tlsDir(auth.Admin), d.lab.tlsDir(auth.Detector),
		floodDelay, circuitName, d.circuit.inbox, d.lab.members[0].HTTP, filepath.Join(d.lab.dir, "*.log"))
	// The detector first learns the normal traffic of the customer that was just added.
	if sleep.For(ctx, floodDelay) == nil {
		d.exporter.addServices(clinicAttack())
	}
	<-ctx.Done()
	if cause := context.Cause(ctx); !errors.Is(cause, context.Canceled) {
		return cause
	}
	return nil
}

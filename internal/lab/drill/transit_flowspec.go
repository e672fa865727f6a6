package drill

import (
	"context"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/router/enforcer"
)

func (t *transitLink) filterSocket() string { return filepath.Join(t.provider.Dir(), "filter.sock") }

// startProviderFlowSpecPeer starts the provider's FlowSpec peer, if the scenario has one. It
// enforces rules in front of the limited link.
func (t *transitLink) startProviderFlowSpecPeer(ctx context.Context) error {
	if t.Filter == nil {
		return nil
	}
	listen := netip.AddrPortFrom(t.provider.Address(), uint16(t.Filter.GetPort()))
	text := fmt.Sprintf("listen: %s\nasn: %d\nrouter_id: %s\nsocket: %q\n", listen, t.Filter.GetAsn(), listen.Addr(), t.filterSocket())
	config := filepath.Join(t.provider.Dir(), "filter.yaml")
	if err := os.WriteFile(config, []byte(text), 0o600); err != nil {
		return fmt.Errorf("cannot configure the provider's filter: %w", err)
	}
	daemon, err := t.testbed.startProcess(ctx, t.provider, nil, func([]byte) error { return nil }, t.provider.Path(binaryPath), "lab", "edge", "--config", config)
	if err != nil {
		return err
	}
	t.daemons = append(t.daemons, daemon)
	return nil
}

// filteredDestinations returns the destination prefixes of the FlowSpec rules that the provider
// enforces.
func (t *transitLink) filteredDestinations(ctx context.Context) (out []netip.Prefix, err error) {
	if t.Filter == nil {
		return nil, nil
	}
	var status enforcer.Status
	err = t.provider.Do(func() (err error) {
		status, err = enforcer.ReadStatus(context.WithoutCancel(ctx), t.filterSocket())
		return err
	})
	for _, r := range status.Rules {
		rule, unreadable := flowspec.ParseRule(r.Rule)
		if unreadable == nil && !r.Installed.IsZero() {
			destination, _ := rule.Match.Destination()
			out = append(out, destination)
		}
	}
	return out, err
}

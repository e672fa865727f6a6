package routers

import (
	"context"
	"fmt"
	"net/netip"

	"github.com/tidegate/tidegate/bgp/config/setup"
	"github.com/tidegate/tidegate/bgp/flowspec"
)

// StartReflector starts the BGP daemon for configuration format f as a route reflector, and waits
// until it is ready. The argument text configures its sessions, including those with its clients.
func (l *Lab) StartReflector(ctx context.Context, f setup.Format, text string, asn flowspec.ASN, address netip.Addr) (Router, error) {
	switch f {
	case setup.FRR:
		return l.StartFRRWith(ctx, text, asn, address)
	case setup.BIRD:
		return l.StartBIRDWith(ctx, text, asn, address)
	case setup.GoBGP:
		return l.StartGoBGPWith(ctx, text, asn, address)
	default:
		return nil, fmt.Errorf("there is no daemon for %q", f)
	}
}

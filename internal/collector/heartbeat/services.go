package heartbeat

import (
	"net/netip"
	"slices"
	"strings"

	"github.com/tidegate/tidegate/bgp/flowspec"
	"github.com/tidegate/tidegate/internal/detect"
	pb "github.com/tidegate/tidegate/proto/tidegate/v1"
)

// Sharer is the part of the detector that exchanges learned customer services with other
// collectors.
type Sharer interface {
	Services(from int) (page []detect.ZoneServices, next int)
	Share(zones []detect.ZoneServices)
	Distrust(untrusted func(collector string) bool)
}

// nextServices returns the next page of the detector's services, if another collector needs them.
func (r *Reporter) nextServices() []*pb.ZoneServices {
	if !r.servicesWanted {
		return nil
	}
	page, next := r.deps.Sharer.Services(r.nextZone)
	r.nextZone = next
	var out []*pb.ZoneServices
	for _, z := range page {
		zone := &pb.ZoneServices{Prefix: z.Prefix.String()}
		for _, m := range z.Services {
			zone.Services = append(zone.Services, m.String())
		}
		out = append(out, zone)
	}
	return out
}

// applySharedServices passes the services that other collectors have learned from the response to
// the detector. It also tells the detector to drop the services of collectors that the nodes
// distrust or have removed. It skips entries that it cannot parse, because they may come from a
// newer version.
func (r *Reporter) applySharedServices(response *pb.ReportCollectorResponse) {
	r.servicesWanted = response.GetServicesWanted()
	var zones []detect.ZoneServices
	for _, z := range response.GetServices() {
		prefix, err := netip.ParsePrefix(z.GetPrefix())
		if err != nil {
			continue
		}
		zone := detect.ZoneServices{Collector: z.GetCollector(), Prefix: prefix.Masked()}
		for _, text := range z.GetServices() {
			m, err := flowspec.ParseMatch(text)
			if err == nil {
				zone.Services = append(zone.Services, m)
			}
		}
		zones = append(zones, zone)
	}
	if len(zones) > 0 {
		r.deps.Sharer.Share(zones)
	}
	detectors := response.GetUntrustedDetectors()
	collectors := response.GetForgottenCollectors()
	if len(detectors)+len(collectors) > 0 {
		r.deps.Sharer.Distrust(func(collector string) bool {
			detector, name, _ := strings.Cut(collector, "/")
			return slices.Contains(detectors, detector) || slices.Contains(collectors, name)
		})
	}
}

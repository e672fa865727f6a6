package receiver

import "github.com/tidegate/tidegate/bgp/flowspec"

// Send queues an UPDATE with an arbitrary body (RFC 4271 section 4.3) on a session, so that tests
// can send malformed messages to another router. It does not change the Router's table or the
// routes stored by Announce.
func (r *Router) Send(id SessionID, body []byte) error {
	s, err := r.liveSession(id)
	if err != nil {
		return err
	}
	s.send(typeUpdate, body)
	return nil
}

// Refresh sends a ROUTE-REFRESH (RFC 2918) for the FlowSpec rules of family f. It requires
// Config.RouteRefresh. The peer responds after it has processed all earlier messages.
func (r *Router) Refresh(id SessionID, f flowspec.Family) error {
	s, err := r.liveSession(id)
	if err != nil {
		return err
	}
	s.send(typeRefresh, []byte{0, byte(f), 0, flowspec.SAFI})
	return nil
}

package decide

import (
	"github.com/tidegate/tidegate/policy/decide/internal/admin"
	"github.com/tidegate/tidegate/policy/inventory"
	"github.com/tidegate/tidegate/policy/record"
)

// AskProviderRequest queues a message to the provider of a transit circuit.
type AskProviderRequest = admin.AskProviderRequest

// ProviderDeliveryRequest records the outcome of an attempt to deliver such a message.
type ProviderDeliveryRequest = admin.ProviderDeliveryRequest

// ProviderDeliveries returns a pending delivery for each recipient of an upstream's requests.
func ProviderDeliveries(u *inventory.Upstream) []record.ProviderDelivery {
	return admin.ProviderDeliveries(u)
}

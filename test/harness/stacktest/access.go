package stacktest

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/txsvc/txsvc/internal/tools/devstack"
)

// A stack with access control has the user Administrator. All of its users have
// the same Secret.
const (
	Administrator = "administrator"
	Secret        = "12345678"
)

// Right is one action on one resource, as RocketMQ's access control 2.0 names
// them: Pub on Topic:orders, for example.
type Right struct{ Action, Resource string }

func (r Right) String() string { return r.Action + " on " + r.Resource }

// SmallestRights returns the rights that docs/operations.md lists for a service
// with this topic.
func SmallestRights(topic string) []Right {
	const halfTopic = "Topic:RMQ_SYS_TRANS_HALF_TOPIC"
	return []Right{
		{"Pub", "Topic:" + topic},
		{"Sub", "Topic:" + topic},
		{"Get", "Topic:" + topic},
		{"Get", halfTopic},
		{"Sub", "Group:txsvc-recovery"},
	}
}

// WithoutGet translates rights to access control 1.0, in which Sub includes Get and
// Update.
func WithoutGet(rights []Right) (translated []Right) {
	for _, r := range rights {
		if r.Action == "Get" || r.Action == "Update" {
			r.Action = "Sub"
		}
		if !slices.Contains(translated, r) {
			translated = append(translated, r)
		}
	}
	return translated
}

// Guarded is [Private] with access control, and with users that have only the
// given rights. Versions of RocketMQ before 5.3 get access control 1.0, and the
// others 2.0.
func Guarded(tb testing.TB, o devstack.Options, users map[string][]Right) *devstack.Stack {
	tb.Helper()

	o.BrokerConfig = merged(brokerDefaults, o.BrokerConfig) // a copy, which is changed below

	if o.RocketMQVersion != "" && o.RocketMQVersion < "5.3" {
		o.BrokerConfig["aclEnable"] = "true"
		o.HomeFiles = map[string]string{"conf/plain_acl.yml": accounts(users)}
		return Private(tb, o)
	}

	const auth = "org.apache.rocketmq.auth."
	o.HomeFiles = map[string]string{
		"conf/tools.yml": fmt.Sprintf("accessKey: %s\nsecretKey: %q\n", Administrator, Secret),
	}
	maps.Copy(o.BrokerConfig, map[string]string{
		"authenticationEnabled":                "true",
		"authorizationEnabled":                 "true",
		"authenticationProvider":               auth + "authentication.provider.DefaultAuthenticationProvider",
		"authenticationMetadataProvider":       auth + "authentication.provider.LocalAuthenticationMetadataProvider",
		"authorizationProvider":                auth + "authorization.provider.DefaultAuthorizationProvider",
		"authorizationMetadataProvider":        auth + "authorization.provider.LocalAuthorizationMetadataProvider",
		"initAuthenticationUser":               fmt.Sprintf(`{"username":%q,"password":%q}`, Administrator, Secret),
		"innerClientAuthenticationCredentials": fmt.Sprintf(`{"accessKey":%q,"secretKey":%q}`, Administrator, Secret),
	})

	stack := Private(tb, o)
	for user, rights := range users {
		Administer(tb, stack, "createUser", "-u", user, "-p", Secret, "-t", "Normal")

		// Each command starts a JVM, so resources with the same actions share one.
		byActions := make(map[string][]string)
		for resource, actions := range byResource(rights) {
			allowed := strings.Join(actions, ",")
			byActions[allowed] = append(byActions[allowed], resource)
		}
		for allowed, resources := range byActions {
			Administer(tb, stack, "createAcl", "-s", "User:"+user, "-r", strings.Join(resources, ","), "-a", allowed, "-d", "Allow")
		}
	}

	return stack
}

// Administer runs a command of mqadmin for the whole cluster. The test fails
// unless the command reports success.
func Administer(tb testing.TB, stack *devstack.Stack, args ...string) {
	tb.Helper()
	out, err := stack.MQAdmin(tb.Context(), append(args, "-c", "DefaultCluster")...)
	if err != nil || !strings.Contains(out, "success") {
		tb.Fatalf("mqadmin %v: %v\n%s", args, err, out)
	}
}

// accounts returns the file plain_acl.yml of access control 1.0.
func accounts(users map[string][]Right) string {
	text := fmt.Sprintf("accounts:\n- {accessKey: %s, secretKey: %q, admin: true}\n", Administrator, Secret)

	for user, rights := range users {
		rights = WithoutGet(rights)
		lists := make(map[string][]string)
		for resource, actions := range byResource(rights) {
			resourceType, name, _ := strings.Cut(resource, ":")
			lists[resourceType] = append(lists[resourceType], strconv.Quote(name+"="+strings.ToUpper(strings.Join(actions, "|"))))
		}

		text += fmt.Sprintf("- {accessKey: %s, secretKey: %q, admin: false, "+
			"defaultTopicPerm: DENY, defaultGroupPerm: DENY, topicPerms: [%s], groupPerms: [%s]}\n",
			user, Secret, strings.Join(lists["Topic"], ", "), strings.Join(lists["Group"], ", "))
	}

	return text
}

func byResource(rights []Right) map[string][]string {
	actions := make(map[string][]string)
	for _, r := range rights {
		actions[r.Resource] = append(actions[r.Resource], r.Action)
	}
	return actions
}

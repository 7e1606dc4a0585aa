package remoting

// Request codes (RequestCode of RocketMQ).
const (
	codePull             = 11
	codeQuery            = 12
	codeConsumerOffset   = 14
	codeSetOffset        = 15
	codeUpdateTopic      = 17
	codeBrokerConfig     = 26
	codeRuntimeInfo      = 28
	codeSearchOffset     = 29
	codeMaxOffset        = 30
	codeMinOffset        = 31
	codeView             = 33
	codeGroups           = 300
	codeHeartbeat        = 34
	codeUnregister       = 35
	codeSendBack         = 36
	codeEndTransaction   = 37
	codeCheckTransaction = 39 // brokers send it
	codeRoute            = 105
	codeClusterInfo      = 106
	codeTopicStats       = 202
	codeGroupConnections = 203
	codeAllTopics        = 206 // for name servers
	codeConsumeStats     = 208
	codeDeleteTopic      = 215
	codeForgetTopic      = 216 // for name servers
	codeResetOffset      = 222
	codeConsumeTimes     = 303
	codeSendV2           = 310
	codeSendBatch        = 320
	codeTopicsOfGroup    = 343
	codeSubscription     = 345
	codeTopicConfig      = 351
	codeGroupConfig      = 352
)

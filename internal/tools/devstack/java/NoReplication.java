package txsvc;

import org.apache.rocketmq.store.ha.DefaultHAService;

/**
 * Opens no port for slaves. RocketMQ opens that port on all interfaces, whatever bindAddress says. NoReplication.class is this file,
 * compiled with `javac --release 8 -g:none` and RocketMQ's jars.
 */
public class NoReplication extends DefaultHAService {
    @Override
    public void start() {
        groupTransferService.start(); // says to synchronous masters that no slave has confirmed
        haConnectionStateNotificationService.start();
    }

    @Override
    public void shutdown() {
        groupTransferService.shutdown();
        haConnectionStateNotificationService.shutdown();
    }
}

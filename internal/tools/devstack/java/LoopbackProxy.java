package txsvc;

import io.grpc.Server;
import io.grpc.netty.shaded.io.grpc.netty.NettyServerBuilder;
import java.net.InetSocketAddress;
import org.apache.rocketmq.client.ClientConfig;
import org.apache.rocketmq.client.impl.MQClientAPIImpl;
import org.apache.rocketmq.proxy.ProxyStartup;
import org.apache.rocketmq.proxy.config.ConfigurationManager;
import org.apache.rocketmq.proxy.config.ProxyConfig;
import org.apache.rocketmq.proxy.grpc.ProxyAndTlsProtocolNegotiator;
import org.apache.rocketmq.proxy.grpc.interceptor.ContextInterceptor;
import org.apache.rocketmq.proxy.grpc.interceptor.GlobalExceptionInterceptor;
import org.apache.rocketmq.proxy.grpc.interceptor.HeaderInterceptor;
import org.apache.rocketmq.proxy.grpc.v2.GrpcMessagingApplication;
import org.apache.rocketmq.proxy.processor.DefaultMessagingProcessor;
import org.apache.rocketmq.proxy.processor.MessagingProcessor;
import org.apache.rocketmq.remoting.netty.NettyClientConfig;

/**
 * Runs the gRPC side of RocketMQ's proxy on loopback. ProxyStartup opens its ports on all interfaces, and has no setting for that.
 * With the property txsvc.remoting, this class runs ProxyStartup itself, which also serves older clients.
 * LoopbackProxy.class is this file, compiled with `javac --release 8 -g:none` and the jars of rocketmq-proxy.
 */
public class LoopbackProxy extends ProxyStartup {
    public static void main(String[] args) {
        try {
            awaitBroker();
            if (Boolean.getBoolean("txsvc.remoting")) {
                ProxyStartup.main(args); // it returns when the proxy serves, and exits if it fails
                System.out.println("the proxy is up");
            } else {
                serve(args);
            }
        } catch (Throwable e) {
            e.printStackTrace();
            System.exit(1); // RocketMQ's threads would keep the JVM alive
        }
    }

    /**
     * Waits until the name server lists a broker. The proxy ends if its own first request for a route fails or takes more than 3 s. On a
     * busy machine, a new JVM needs longer than that to load the classes of this request, so they are loaded here.
     */
    private static void awaitBroker() throws Exception {
        MQClientAPIImpl client = new MQClientAPIImpl(new NettyClientConfig(), null, null, new ClientConfig());
        client.updateNameServerAddressList(System.getProperty("txsvc.nameserver"));
        client.start();
        for (long end = System.nanoTime() + 120_000_000_000L; ; Thread.sleep(200)) {
            try {
                client.getTopicRouteInfoFromNameServer("DefaultCluster", 10_000); // each broker has a topic with its cluster's name
                client.shutdown();
                return;
            } catch (Exception e) {
                if (System.nanoTime() - end > 0) {
                    throw e;
                }
            }
        }
    }

    private static void serve(String[] args) throws Exception {
        initConfiguration(parseCommandLineArgument(args));
        ProxyConfig config = ConfigurationManager.getProxyConfig();
        MessagingProcessor processor = DefaultMessagingProcessor.createForClusterMode();
        GrpcMessagingApplication application = GrpcMessagingApplication.create(processor);
        processor.start();
        application.start();
        Server server = NettyServerBuilder.forAddress(new InetSocketAddress("127.0.0.1", config.getGrpcServerPort()))
            .protocolNegotiator(new ProxyAndTlsProtocolNegotiator())
            .maxInboundMessageSize(config.getGrpcMaxInboundMessageSize())
            .addService(application)
            .intercept(new GlobalExceptionInterceptor())
            .intercept(new ContextInterceptor())
            .intercept(new HeaderInterceptor())
            .build()
            .start();
        System.out.println("the proxy is up");
        server.awaitTermination();
    }
}

package txsvc;

import io.grpc.Server;
import io.grpc.netty.shaded.io.grpc.netty.NettyServerBuilder;
import java.net.InetSocketAddress;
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

/**
 * Runs the gRPC side of RocketMQ's proxy on loopback. ProxyStartup opens its ports on all interfaces, and has no setting for that.
 * LoopbackProxy.class is this file, compiled with `javac --release 8 -g:none` and the jars of rocketmq-proxy.
 */
public class LoopbackProxy extends ProxyStartup {
    public static void main(String[] args) {
        try {
            serve(args);
        } catch (Throwable e) {
            e.printStackTrace();
            System.exit(1); // RocketMQ's threads would keep the JVM alive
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
